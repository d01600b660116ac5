//! Takes a partner's file out of gzip or a ZIP archive, and converts UTF-16. The caller limits the size of the output.

use std::io::{self, BufWriter, Read, Seek, Write};

use crate::opening::OpenError;

/// An archive's directory is read into memory. This is room for a thousand times what one file needs.
const MOST_DIRECTORY_BYTES: u64 = 4 << 20;

pub fn gunzip(file: impl Read, output: &mut dyn Write) -> Result<(), OpenError> {
    io::copy(&mut flate2::read::MultiGzDecoder::new(file), output).map(drop).map_err(|_| OpenError::damaged("gzip"))
}

/// Writes the content of an archive's only file. Entries for folders do not count.
pub fn unzip(file: impl Read + Seek, output: &mut dyn Write) -> Result<(), OpenError> {
    let damaged = || OpenError::damaged("ZIP");
    let allowance = std::cell::Cell::new(MOST_DIRECTORY_BYTES);
    let mut archive = zip::ZipArchive::new(Rationed { file, allowance: &allowance }).map_err(|_| damaged())?;
    allowance.set(u64::MAX);
    let mut files = Vec::new();
    for index in 0..archive.len() {
        if !archive.by_index_raw(index).map_err(|_| damaged())?.is_dir() {
            files.push(index);
        }
    }
    let [index] = files[..] else {
        let count = files.len();
        return Err(OpenError(format!(
            "it is a ZIP archive with {count} files; ask the partner for one answer in each archive"
        )));
    };
    let mut entry = archive.by_index(index).map_err(|_| damaged())?;
    io::copy(&mut entry, output).map(drop).map_err(|_| damaged())
}

/// True if a file begins with a byte order mark of UTF-16.
pub fn is_utf16(start: &[u8]) -> bool {
    matches!(start, [0xff, 0xfe, ..] | [0xfe, 0xff, ..])
}

/// Converts a file that begins with such a mark to UTF-8 without one.
pub fn utf16_to_utf8(mut file: impl Read, output: &mut dyn Write) -> Result<(), OpenError> {
    let damaged = || OpenError::damaged("UTF-16");
    let mut mark = [0; 2];
    file.read_exact(&mut mark).map_err(|_| damaged())?;
    let unit = if mark == [0xff, 0xfe] { u16::from_le_bytes } else { u16::from_be_bytes };
    let (mut bytes, mut is_whole) = (io::BufReader::new(file).bytes(), true);
    let units = std::iter::from_fn(|| {
        if let (Ok(first), Some(Ok(second))) = (bytes.next()?, bytes.next()) {
            return Some(unit([first, second]));
        }
        is_whole = false;
        None
    });
    let mut output = BufWriter::new(output);
    for character in char::decode_utf16(units) {
        let character = character.map_err(|_| damaged())?;
        output.write_all(character.encode_utf8(&mut [0; 4]).as_bytes()).map_err(|_| damaged())?;
    }
    output.flush().ok().filter(|()| is_whole).ok_or_else(damaged)
}

/// Fails once more bytes were read than are allowed.
struct Rationed<'a, R> {
    file: R,
    allowance: &'a std::cell::Cell<u64>,
}

impl<R: Read> Read for Rationed<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.file.read(buffer)?;
        let left = self.allowance.get().checked_sub(read as u64);
        self.allowance.set(left.ok_or_else(|| io::Error::other("the archive's directory is too large"))?);
        Ok(read)
    }
}

impl<R: Seek> Seek for Rationed<'_, R> {
    fn seek(&mut self, to: io::SeekFrom) -> io::Result<u64> {
        self.file.seek(to)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::archive::{Archive, ArchiveEntry};

    #[test]
    fn an_archive_must_have_exactly_one_file() {
        let unzipped = |names: &[&str]| {
            let entry = |name: &&str| ArchiveEntry { name: (*name).to_owned(), bytes: 2, content: &b"OK"[..] };
            let (mut packed, mut output) = (Vec::new(), Vec::new());
            let archive = Archive { password: None };
            archive.write(names.iter().map(entry), time::OffsetDateTime::UNIX_EPOCH, &mut packed).unwrap();
            unzip(io::Cursor::new(packed), &mut output).map(|()| output).map_err(|error| error.to_string())
        };
        assert_eq!(unzipped(&["out/", "out/a"]).unwrap(), b"OK");
        assert!(unzipped(&["a", "b"]).unwrap_err().contains("with 2 files"));
    }

    #[test]
    fn utf16_is_converted_in_both_orders_unless_it_is_cut_off() {
        for bytes_of in [u16::to_le_bytes, u16::to_be_bytes] {
            let file: Vec<u8> = "\u{feff}Groß 𝄞".encode_utf16().flat_map(bytes_of).collect();
            let mut output = Vec::new();
            utf16_to_utf8(&file[..], &mut output).unwrap();
            assert_eq!(output, "Groß 𝄞".as_bytes());
            assert!((1..=3).all(|cut| utf16_to_utf8(&file[..file.len() - cut], &mut output).is_err()));
        }
    }
}
