//! Blocking `Read` and `Write` access to spool files, for code that runs on a thread of its own.

use std::io::{self, BufReader, Read, Write};

use tokio::runtime::Handle;

use crate::{Draft, ScratchFile, Spool, SpoolError, SpoolFile};

impl SpoolFile {
    /// Reads the file from its beginning, independently of other readers.
    pub fn reader(&self) -> impl Read + Send + use<> {
        BufReader::with_capacity(64 << 10, Reader { file: self.stored.clone(), offset: 0 })
    }

    /// Calls [`Spool::fill`] of this file's spool.
    pub fn derive(
        &self,
        limit_bytes: u64,
        fill: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> Result<SpoolFile, SpoolError> {
        self.stored.spool.fill(limit_bytes, fill)
    }
}

impl Spool {
    /// Creates a new file from what `fill` writes. Another thread hashes and stores it meanwhile.
    pub fn fill(
        &self,
        limit_bytes: u64,
        fill: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> Result<SpoolFile, SpoolError> {
        let mut writer = Writer { draft: self.create(limit_bytes)?, runtime: Handle::current(), failure: None };
        let filled = fill(&mut writer).map_err(|error| self.error("converting", error));
        writer.failure.map_or(filled, Err)?;
        writer.runtime.block_on(writer.draft.finish())
    }
}

struct Reader {
    file: ScratchFile,
    offset: u64,
}

impl Read for Reader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.file.read_blocking(buffer, self.offset).inspect(|read| self.offset += *read as u64)
    }
}

struct Writer {
    draft: Draft,
    runtime: Handle,
    /// The original error, kept because libraries wrap it in errors of their own.
    failure: Option<SpoolError>,
}

impl Write for Writer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.runtime
            .block_on(self.draft.write(bytes))
            .map_err(|error| io::Error::other(self.failure.get_or_insert(error).to_string()))?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
