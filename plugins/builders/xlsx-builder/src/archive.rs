//! Writes a plain ZIP archive from front to back (PKWARE's APPNOTE, 4.3).
//!
//! The crate `zip` cannot do this here: for WebAssembly it always imports functions of JavaScript, which no plugin has.

use std::io::{self, Write};

use flate2::write::DeflateEncoder;
use flate2::{Compression, Crc};

/// Higher levels take several times as long, for a slightly smaller file.
const LEVEL: Compression = Compression::new(2);
/// The version of the format that has deflate.
const VERSION: [u8; 2] = [20, 0];
/// The flag that says that checksum and sizes follow the content, the method deflate, and midnight of 1 January 1980.
const FLAGS_METHOD_AND_TIME: [u8; 8] = [8, 0, 8, 0, 0, 0, 0x21, 0];

/// An archive of less than 4 GiB, whose entries have ASCII names.
pub struct Archive<W> {
    output: W,
    bytes: usize,
    entries: u16,
    /// The central directory, which ends the archive.
    directory: Vec<u8>,
}

/// The entry that is being written.
pub struct Entry {
    name: &'static str,
    header_at: usize,
    content_at: usize,
    checksum: Crc,
    encoder: DeflateEncoder<Vec<u8>>,
}

impl<W: Write> Archive<W> {
    pub const fn new(output: W) -> Self {
        Self { output, bytes: 0, entries: 0, directory: Vec::new() }
    }

    /// The entry must be closed before the next one is opened.
    pub fn open(&mut self, name: &'static str) -> io::Result<Entry> {
        let header_at = self.bytes;
        let header: [&[u8]; 7] =
            [b"PK\x03\x04", &VERSION, &FLAGS_METHOD_AND_TIME, &[0; 12], &short(name.len())?, &[0; 2], name.as_bytes()];
        self.write(&header.concat())?;
        let encoder = DeflateEncoder::new(Vec::new(), LEVEL);
        Ok(Entry { name, header_at, content_at: self.bytes, checksum: Crc::new(), encoder })
    }

    pub fn append(&mut self, entry: &mut Entry, content: &[u8]) -> io::Result<()> {
        entry.checksum.update(content);
        entry.encoder.write_all(content)?;
        self.write(entry.encoder.get_ref())?;
        entry.encoder.get_mut().clear();
        Ok(())
    }

    pub fn close(&mut self, Entry { name, header_at, content_at, checksum, encoder }: Entry) -> io::Result<()> {
        self.write(&encoder.finish()?)?;
        let checksum_and_sizes =
            [checksum.sum().to_le_bytes(), long(self.bytes - content_at)?, checksum.amount().to_le_bytes()].concat();
        self.write(&[b"PK\x07\x08".as_slice(), &checksum_and_sizes].concat())?;
        // The zeros stand for no extra field, no comment, the first disk, and no attributes.
        let record: [&[u8]; 9] = [
            b"PK\x01\x02",
            &VERSION,
            &VERSION,
            &FLAGS_METHOD_AND_TIME,
            &checksum_and_sizes,
            &short(name.len())?,
            &[0; 12],
            &long(header_at)?,
            name.as_bytes(),
        ];
        self.directory.extend(record.concat());
        self.entries += 1;
        Ok(())
    }

    pub fn finish(mut self) -> io::Result<()> {
        let entries = self.entries.to_le_bytes();
        let end: [&[u8]; 7] =
            [b"PK\x05\x06", &[0; 4], &entries, &entries, &long(self.directory.len())?, &long(self.bytes)?, &[0; 2]];
        self.output.write_all(&[self.directory.as_slice(), &end.concat()].concat())
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.bytes = self.bytes.checked_add(bytes.len()).ok_or(io::ErrorKind::FileTooLarge)?;
        self.output.write_all(bytes)
    }
}

fn short(number: usize) -> io::Result<[u8; 2]> {
    u16::try_from(number).map(u16::to_le_bytes).map_err(io::Error::other)
}

fn long(number: usize) -> io::Result<[u8; 4]> {
    u32::try_from(number).map(u32::to_le_bytes).map_err(io::Error::other)
}
