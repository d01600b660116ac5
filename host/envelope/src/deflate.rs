//! Compresses a file for gzip or ZIP on several processors.
//!
//! The content is cut into blocks of a fixed size. Each is compressed by itself, with the end of the one before it as its
//! dictionary, and ends at a whole byte. So the result is one ordinary stream (RFC 1951), and its bytes do not depend on
//! the number of processors.

use std::io::{self, Cursor, Read};
use std::thread;

use flate2::{Compress, Compression, Crc, FlushCompress, Status};

/// The gzip header has no time or operating system, so that equal content gives equal bytes.
const GZIP_HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 255];
/// It takes a quarter less time than gzip's default of 6, and the file is at most a few percent larger.
const LEVEL: Compression = Compression::new(5);
const BLOCK_BYTES: usize = 256 << 10;
/// How far back deflate can refer.
const WINDOW_BYTES: usize = 32 << 10;
/// Each thread takes about 1 MiB of memory.
const MOST_THREADS: usize = 4;

/// Reads as the compressed form of its content.
pub(crate) struct Deflate<R> {
    content: R,
    is_gzip: bool,
    threads: usize,
    checksum: Crc,
    /// The end of what has been compressed, followed by the blocks that are being compressed.
    text: Vec<u8>,
    ready: Cursor<Vec<u8>>,
    has_ended: bool,
}

struct Block<'a> {
    dictionary: &'a [u8],
    text: &'a [u8],
}

impl<R: Read> Deflate<R> {
    /// The bare stream, as an entry of a ZIP archive has it.
    pub fn new(content: R) -> Self {
        let threads = thread::available_parallelism().map_or(1, |count| count.get().min(MOST_THREADS));
        let (checksum, ready) = (Crc::new(), Cursor::default());
        Self { content, is_gzip: false, threads, checksum, text: Vec::new(), ready, has_ended: false }
    }

    /// The stream as one gzip member (RFC 1952).
    pub fn gzip(content: R) -> Self {
        Self { is_gzip: true, ready: Cursor::new(GZIP_HEADER.to_vec()), ..Self::new(content) }
    }

    /// The CRC-32 and the length of the content that has been read.
    pub const fn checksum(&self) -> &Crc {
        &self.checksum
    }

    /// Compresses a block for each thread.
    fn next_blocks(&mut self) -> io::Result<Vec<u8>> {
        self.text.drain(..self.text.len().saturating_sub(WINDOW_BYTES));
        let (start, wanted) = (self.text.len(), self.threads * BLOCK_BYTES);
        let read = self.content.by_ref().take(wanted as u64).read_to_end(&mut self.text)?;
        self.checksum.update(self.text.split_at(start).1);
        self.has_ended = read < wanted;

        let blocks = (0..self.threads.min(read / BLOCK_BYTES + 1)).map(|number| {
            let (before, rest) = self.text.split_at(start + number * BLOCK_BYTES);
            let (_, dictionary) = before.split_at(before.len().saturating_sub(WINDOW_BYTES));
            Block { dictionary, text: rest.get(..BLOCK_BYTES).unwrap_or(rest) }
        });
        let mut compressed = compress_all(blocks)?;
        if self.has_ended && self.is_gzip {
            compressed.extend([self.checksum.sum(), self.checksum.amount()].into_iter().flat_map(u32::to_le_bytes));
        }
        Ok(compressed)
    }
}

impl<R: Read> Read for Deflate<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self.ready.read(buffer)? {
            0 if !self.has_ended && !buffer.is_empty() => {
                self.ready = Cursor::new(self.next_blocks()?);
                self.ready.read(buffer)
            }
            read => Ok(read),
        }
    }
}

/// The first block is compressed on the caller's thread, so a small file needs no other.
fn compress_all<'a>(mut blocks: impl Iterator<Item = Block<'a>>) -> io::Result<Vec<u8>> {
    let Some(first) = blocks.next() else { return Ok(Vec::new()) };
    thread::scope(|scope| {
        let others = blocks.map(|block| thread::Builder::new().spawn_scoped(scope, move || block.compress()));
        let others = others.collect::<io::Result<Vec<_>>>()?;
        let mut all = first.compress()?;
        for other in others {
            all.extend(other.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?);
        }
        Ok(all)
    })
}

impl Block<'_> {
    /// A block that is not full is the last one.
    fn compress(&self) -> io::Result<Vec<u8>> {
        let mut deflate = Compress::new(LEVEL, false);
        if !self.dictionary.is_empty() {
            deflate.set_dictionary(self.dictionary)?;
        }
        let is_last = self.text.len() < BLOCK_BYTES;
        let (flush, expected) =
            if is_last { (FlushCompress::Finish, Status::StreamEnd) } else { (FlushCompress::Sync, Status::Ok) };
        // This is more than deflate needs for bytes that cannot be compressed.
        let mut compressed = Vec::with_capacity(self.text.len() + self.text.len() / 4 + 1024);
        let status = deflate.compress_vec(self.text, &mut compressed, flush)?;
        if status != expected || compressed.len() == compressed.capacity() {
            return Err(io::Error::other("a block of the file was not compressed whole"));
        }
        Ok(compressed)
    }
}

#[cfg(test)]
mod tests {
    use rand::Rng as _;

    use super::*;

    #[test]
    fn any_number_of_threads_gives_the_same_single_member() {
        // The first part cannot be compressed, and the second refers back across the ends of blocks.
        let mut text = vec![0; BLOCK_BYTES + 1000];
        rand::rng().fill_bytes(&mut text);
        let pattern = text[..3001].to_vec();
        text.extend(pattern.iter().cycle().take(3 * BLOCK_BYTES));
        for length in [0, 1, BLOCK_BYTES - 1, BLOCK_BYTES, BLOCK_BYTES + 1, 2 * BLOCK_BYTES, text.len()] {
            let [one, two, three] = [1, 2, 3].map(|threads| {
                let mut file = Vec::new();
                Deflate { threads, ..Deflate::gzip(&text[..length]) }.read_to_end(&mut file).unwrap();
                file
            });
            assert!(one == two && one == three, "{length}");
            assert!(one.len() < BLOCK_BYTES + 12_000, "{length} bytes became {}", one.len());
            let (mut member, mut unpacked) = (flate2::bufread::GzDecoder::new(one.as_slice()), Vec::new());
            member.read_to_end(&mut unpacked).unwrap();
            assert!(unpacked == text[..length] && member.into_inner().is_empty(), "{length}");
        }
    }
}
