//! Writes a ZIP archive from front to back, with each entry's size and checksum after its content.
//!
//! Without a password, the same entries and date give the same bytes. With one, the content of each entry is encrypted
//! with AES-256 in the format AE-2. The entries' names and sizes stay readable.

use std::io::{self, Read, Write};

use time::OffsetDateTime;
use zip::write::SimpleFileOptions;
use zip::{AesMode, CompressionMethod, DateTime, System, ZipWriter};

use crate::plain_archive;

/// An entry of this size gets 64-bit lengths, which old readers do not know. It is below 4 GiB, because the choice is
/// made before the entry is compressed, and compression makes random bytes a little longer.
pub const ZIP64_FROM_BYTES: u64 = 4000 << 20;

/// How an archive is written. It has no `Debug`, so that the password cannot be logged by accident.
pub struct Archive {
    pub password: Option<String>,
}

pub struct ArchiveEntry<R> {
    pub name: String,
    /// The content's size, or a bound for it.
    pub bytes: u64,
    pub content: R,
}

impl Archive {
    /// An archive has no time zones, so its entries get the time that a clock shows in the offset of `date`.
    pub fn write(
        &self,
        entries: impl IntoIterator<Item = ArchiveEntry<impl Read>>,
        date: OffsetDateTime,
        output: &mut dyn Write,
    ) -> io::Result<()> {
        let (entries, time) = (Vec::from_iter(entries), entry_time(date).unwrap_or_default());
        if self.password.is_none() && entries.iter().map(|entry| entry.bytes).sum::<u64>() < ZIP64_FROM_BYTES {
            return plain_archive::write(entries.into_iter().map(|entry| (entry.name, entry.content)), time, output);
        }
        let options = SimpleFileOptions::default()
            .compression_method(CompressionMethod::Deflated)
            .system(System::Unix)
            .last_modified_time(time);
        let options = match &self.password {
            Some(password) => options.with_aes_encryption(AesMode::Aes256, password),
            None => options,
        };
        let mut archive = ZipWriter::new_stream(FailsOnce { output, has_failed: false });
        for ArchiveEntry { name, bytes, mut content } in entries {
            archive.start_file(name, options.large_file(bytes >= ZIP64_FROM_BYTES))?;
            io::copy(&mut content, &mut archive)?;
        }
        archive.finish()?;
        Ok(())
    }
}

/// True if a file begins like a ZIP archive.
pub fn is_zip(start: &[u8]) -> bool {
    start.starts_with(b"PK\x03\x04") || start.starts_with(b"PK\x05\x06")
}

/// `None` outside the years 1980 to 2107, which the format cannot hold.
fn entry_time(date: OffsetDateTime) -> Option<DateTime> {
    let (year, month, (hour, minute, second)) = (date.year().try_into().ok()?, date.month().into(), date.to_hms());
    DateTime::from_date_and_time(year, month, date.day(), hour, minute, second).ok()
}

/// Discards what is written after the first failure. The library finishes an archive when it is dropped, and would
/// print a second failure into the host's log.
struct FailsOnce<'a> {
    output: &'a mut dyn Write,
    has_failed: bool,
}

impl Write for FailsOnce<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if !self.has_failed {
            self.output.write_all(bytes).inspect_err(|_| self.has_failed = true)?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.output.flush()
    }
}
