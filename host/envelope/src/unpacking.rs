//! Takes a partner's files out of gzip or a ZIP archive. The caller limits the size of the output.

use std::io::{self, Read, Seek, Write};

use crate::opening::OpenError;

/// The size limit of an archive's directory, which is read into memory. It is ample for the largest allowed number of
/// files.
const MOST_DIRECTORY_BYTES: u64 = 4 << 20;
const MOST_FILES: usize = 1000;

pub fn gunzip(file: impl Read, output: &mut dyn Write) -> Result<(), OpenError> {
    io::copy(&mut flate2::read::MultiGzDecoder::new(file), output).map(drop).map_err(|_| OpenError::damaged("gzip"))
}

/// One file of a ZIP archive.
pub struct PackedFile<'a> {
    /// Its name for messages. It is `None` if the archive has no other file.
    pub name: Option<String>,
    content: &'a mut dyn Read,
}

impl PackedFile<'_> {
    pub fn write_to(&mut self, output: &mut dyn Write) -> Result<(), OpenError> {
        io::copy(self.content, output).map(drop).map_err(damaged_zip)
    }
}

/// Passes each file of an archive to the caller in turn. It skips folders, and the metadata files that desktop systems
/// add.
pub fn unzip<E: From<OpenError>>(
    mut file: impl Read + Seek,
    mut take: impl FnMut(PackedFile<'_>) -> Result<(), E>,
) -> Result<(), E> {
    let files = files_in(&mut file)?;
    let mut archive = zip::ZipArchive::new(file).map_err(damaged_zip)?;
    for index in &files {
        let mut entry = archive.by_index(*index).map_err(damaged_zip)?;
        let name = (files.len() > 1).then(|| String::from_utf8_lossy(entry.name_raw()).chars().take(200).collect());
        take(PackedFile { name, content: &mut entry })?;
    }
    Ok(())
}

/// The indexes of the entries that count.
fn files_in(file: impl Read + Seek) -> Result<Vec<usize>, OpenError> {
    let refused =
        |with: &str, wish: &str| Err(OpenError(format!("it is a ZIP archive with {with}; ask the partner {wish}")));
    let allowance = std::cell::Cell::new(MOST_DIRECTORY_BYTES);
    let mut archive = zip::ZipArchive::new(Rationed { file, allowance: &allowance }).map_err(damaged_zip)?;
    allowance.set(u64::MAX);
    let (mut files, names, directory) = (Vec::new(), archive.len(), archive.central_directory_start());
    for index in 0..names {
        let entry = archive.by_index_raw(index).map_err(damaged_zip)?;
        if entry.encrypted() {
            return refused("a password", "to encrypt with OpenPGP instead");
        }
        if !entry.is_dir() && !is_litter(&String::from_utf8_lossy(entry.name_raw())) {
            files.push(index);
        }
    }
    if has_more_entries(archive.into_inner(), directory, names).map_err(damaged_zip)? {
        return refused("two files of the same name", "to give each its own");
    }
    match files.len() {
        0 => refused("no file", "whether something is missing"),
        1..=MOST_FILES => Ok(files),
        _ => refused(&format!("more than {MOST_FILES} files"), "for smaller archives"),
    }
}

fn is_litter(path: &str) -> bool {
    let name = path.rsplit(['/', '\\']).next().unwrap_or_default();
    path.starts_with("__MACOSX/") || name.starts_with("._") || matches!(name, ".DS_Store" | "Thumbs.db" | "desktop.ini")
}

/// Walks the directory (APPNOTE, 4.3.12), because the library shows only the last of the entries that share a name.
fn has_more_entries(mut file: impl Read + Seek, directory: u64, names: usize) -> io::Result<bool> {
    file.seek(io::SeekFrom::Start(directory))?;
    let (mut header, mut signature) = ([0; 46], [0; 4]);
    for _ in 0..names {
        file.read_exact(&mut header)?;
        // The lengths of the name, the extra field and the comment.
        let lengths = header.as_chunks::<2>().0.iter().skip(14).take(3);
        let rest = lengths.map(|length| u64::from(u16::from_le_bytes(*length))).sum();
        io::copy(&mut file.by_ref().take(rest), &mut io::sink())?;
    }
    file.read_exact(&mut signature)?;
    Ok(signature == *b"PK\x01\x02")
}

fn damaged_zip<E>(_: E) -> OpenError {
    OpenError::damaged("ZIP")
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
