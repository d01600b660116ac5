//! Packs many finished files into one, so that together they use one file descriptor and no memory.

use crate::{Draft, Packed, SpoolError, SpoolFile};

const COPIED_AT_ONCE: usize = 1 << 20;

impl Draft {
    /// Appends a copy of a file. Once the draft is finished, [`SpoolFile::unpack`] gives that file again.
    pub async fn pack(&mut self, file: &SpoolFile) -> Result<Packed, SpoolError> {
        let start = self.bytes();
        for offset in (0..file.bytes()).step_by(COPIED_AT_ONCE) {
            self.write(&file.read_at(offset, COPIED_AT_ONCE).await?).await?;
        }
        Ok(Packed { start, bytes: file.bytes(), sha256: file.sha256() })
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    #[tokio::test]
    async fn a_packed_file_has_none_of_its_neighbours_bytes() {
        let directory = tempfile::tempdir().unwrap();
        let spool = crate::Spool::open(directory.path()).unwrap();
        for length in [3, 100_000] {
            let (mut pack, mut places) = (spool.create(u64::MAX).unwrap(), Vec::new());
            for byte in 0..3 {
                let mut draft = spool.create(u64::MAX).unwrap();
                draft.write(&vec![byte; length]).await.unwrap();
                places.push(pack.pack(&draft.finish().await.unwrap()).await.unwrap());
            }
            let (middle, mut read) = (pack.finish().await.unwrap().unpack(places[1]), Vec::new());
            middle.reader().read_to_end(&mut read).unwrap();
            assert_eq!(read, vec![1; length]);
            assert_eq!(middle.read_at(1, length).await.unwrap(), vec![1; length - 1]);
        }
    }
}
