//! Writes a ZIP archive that needs neither a password nor 64-bit lengths (APPNOTE 6.3, section 4.3).
//!
//! The library, which writes all other archives, compresses an entry on one processor and takes no compressed stream.

use std::io::{self, Read, Write};

use zip::DateTime;

use crate::deflate::Deflate;

const VERSION_NEEDED: u16 = 20;
const MADE_ON_UNIX: u16 = 3 << 8 | VERSION_NEEDED;
const SIZES_FOLLOW: u16 = 1 << 3;
const NAME_IS_UTF8: u16 = 1 << 11;
const DEFLATED: u16 = 8;
/// An ordinary file that everybody may read.
const FILE_MODE: u32 = 0o100_644 << 16;

pub(crate) fn write(
    entries: impl Iterator<Item = (String, impl Read)>,
    time: DateTime,
    output: &mut dyn Write,
) -> io::Result<()> {
    let (mut directory, mut offset, mut names) = (Vec::new(), 0, Vec::new());
    for (name, content) in entries {
        if names.contains(&name) {
            return Err(io::Error::other(format!("the archive would have two files named {name:?}")));
        }
        let flags = if name.is_ascii() { SIZES_FOLLOW } else { SIZES_FOLLOW | NAME_IS_UTF8 };
        let common = [VERSION_NEEDED, flags, DEFLATED, time.timepart(), time.datepart()].map(u16::to_le_bytes).concat();
        // The lengths of the name and of the extra fields, of which there are none.
        let lengths = [fit(name.len() as u64)?, 0].map(u16::to_le_bytes).concat();
        let header = [b"PK\x03\x04", &common[..], &[0; 12], &lengths, name.as_bytes()].concat();
        output.write_all(&header)?;

        let mut deflate = Deflate::new(content);
        let compressed = io::copy(&mut deflate, output)?;
        let sizes = [deflate.checksum().sum(), fit(compressed)?, deflate.checksum().amount()];
        let sizes = sizes.map(u32::to_le_bytes).concat();
        let descriptor = [b"PK\x07\x08", &sizes[..]].concat();
        output.write_all(&descriptor)?;

        // The six zeros stand for no comment, the first disk, and binary content.
        let place = [FILE_MODE, fit(offset)?].map(u32::to_le_bytes).concat();
        let made_by = MADE_ON_UNIX.to_le_bytes();
        directory.extend(
            [b"PK\x01\x02", &made_by[..], &common, &sizes, &lengths, &[0; 6], &place, name.as_bytes()].concat(),
        );
        offset += (header.len() + descriptor.len()) as u64 + compressed;
        names.push(name);
    }
    let count = fit(names.len() as u64)?;
    let counts = [0, 0, count, count].map(u16::to_le_bytes).concat();
    let place = [fit(directory.len() as u64)?, fit(offset)?].map(u32::to_le_bytes).concat();
    output.write_all(&[&directory[..], b"PK\x05\x06", &counts, &place, &[0; 2]].concat())
}

fn fit<T: TryFrom<u64>>(number: u64) -> io::Result<T> {
    number.try_into().map_err(|_| io::Error::other("the archive is too large for the ZIP format"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_library_reads_each_entry_with_its_name_time_and_checksum() {
        let long: Vec<u8> = (0..251).cycle().take(700_000).collect();
        let entries = [("leer.csv", &b""[..]), ("Grüße/März.csv", &long), ("last", b"x")];
        let (time, mut file) = (DateTime::from_date_and_time(2026, 3, 4, 5, 6, 8).unwrap(), Vec::new());
        write(entries.iter().map(|(name, content)| ((*name).to_owned(), *content)), time, &mut file).unwrap();
        let mut archive = zip::ZipArchive::new(io::Cursor::new(file)).unwrap();
        assert_eq!(archive.len(), entries.len());
        for (name, content) in entries {
            let (mut entry, mut read) = (archive.by_name(name).unwrap(), Vec::new());
            entry.read_to_end(&mut read).unwrap();
            assert!(read == content && entry.size() == content.len() as u64, "{name}");
            assert_eq!((entry.last_modified(), entry.unix_mode()), (Some(time), Some(0o100_644)));
        }
        let twice = [("a".to_owned(), io::empty()), ("a".to_owned(), io::empty())];
        assert!(write(twice.into_iter(), time, &mut io::sink()).is_err());
    }
}
