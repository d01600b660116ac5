//! The answer as a buffered reader that knows its place.

use std::cell::{Cell, OnceCell};
use std::io::{self, BufRead, Read};
use std::rc::Rc;

use super::Word;
use crate::Failure;

/// Bytes that are asked of the host in one call.
const CHUNK: u32 = 256 << 10;
/// A longer line is taken for a file of another kind, which would otherwise fill the memory.
const MOST_LINE_BYTES: u64 = 1 << 20;

/// Gives at most so many bytes from an offset: the host's `input`, or a test's bytes.
pub(super) type Source = Rc<dyn Fn(u64, u32) -> Result<Vec<u8>, Failure>>;

/// The partner's file, decrypted and unpacked, and in UTF-8 if `encoding` is set under `[answers]`. It is read from front to back, and only a chunk of it is in memory.
///
/// Take its lines with [`next_line`](Self::next_line), or give it to a parser as a [`BufRead`].
pub struct Answer {
    name: String,
    size: u64,
    source: Source,
    chunk: Vec<u8>,
    consumed: usize,
    position: u64,
    line_number: u64,
    failed: Rc<OnceCell<Failure>>,
    /// The furthest position of the copies from `reopen` that were dropped.
    furthest: Rc<Cell<u64>>,
}

impl Answer {
    pub(super) fn new(name: String, size: u64, source: Source) -> Self {
        Self {
            name,
            size,
            source,
            chunk: Vec::new(),
            consumed: 0,
            position: 0,
            line_number: 0,
            failed: Rc::default(),
            furthest: Rc::default(),
        }
    }

    /// The same file from its start, with a place of its own. With it a reader looks ahead, and needs to keep nothing.
    #[must_use]
    pub fn reopen(&self) -> Self {
        let mut copy = Self::new(self.name.clone(), self.size, self.source());
        (copy.failed, copy.furthest) = (Rc::clone(&self.failed), Rc::clone(&self.furthest));
        copy
    }

    pub(super) fn source(&self) -> Source {
        Rc::clone(&self.source)
    }

    /// Its name at the partner.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Its length in bytes.
    pub const fn size(&self) -> u64 {
        self.size
    }

    /// The offset of the next byte.
    pub const fn position(&self) -> u64 {
        self.position
    }

    /// The number of the line that [`next_line`](Self::next_line) has returned last, from 1.
    pub const fn line_number(&self) -> u64 {
        self.line_number
    }

    /// The next line that is not blank, without its line break (LF or CRLF) and without a byte order mark.
    pub fn next_line(&mut self) -> Result<Option<Word>, Failure> {
        self.skip_byte_order_mark()?;
        loop {
            let (at, mut bytes) = (self.position, Vec::new());
            if self.by_ref().take(MOST_LINE_BYTES + 1).read_until(b'\n', &mut bytes)? == 0 {
                return Ok(None);
            }
            self.line_number += 1;
            if bytes.len() as u64 > MOST_LINE_BYTES {
                let number = self.line_number;
                return Err(format!("line {number} is longer than 1 MiB: check that this file is an answer").into());
            }
            while bytes.last().is_some_and(|last| b"\r\n".contains(last)) {
                bytes.pop();
            }
            if !bytes.trim_ascii().is_empty() {
                return Ok(Some(Word::new(at, bytes)));
            }
        }
    }

    /// At the file's start, skips the byte order mark of UTF-8. The host has already made UTF-8 of a file with that of UTF-16.
    pub fn skip_byte_order_mark(&mut self) -> Result<(), Failure> {
        if self.position == 0 && self.fill_buf()?.starts_with(b"\xEF\xBB\xBF") {
            self.consume(3);
        }
        Ok(())
    }

    /// The offset of the first byte that the reader has not consumed, if there is one.
    pub(super) fn first_unread(&self) -> Option<u64> {
        Some(self.furthest.get().max(self.position)).filter(|offset| *offset < self.size)
    }

    /// The first failure that the host answered, if there was one.
    pub(super) fn into_failure(self) -> Option<Failure> {
        self.failed.get().cloned()
    }
}

impl Drop for Answer {
    fn drop(&mut self) {
        self.furthest.set(self.furthest.get().max(self.position));
    }
}

impl BufRead for Answer {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.consumed == self.chunk.len() && self.position < self.size {
            self.chunk = (self.source)(self.position, CHUNK).inspect_err(|failure| {
                self.failed.get_or_init(|| failure.clone());
            })?;
            self.consumed = 0;
        }
        Ok(self.chunk.get(self.consumed..).unwrap_or_default())
    }

    fn consume(&mut self, bytes: usize) {
        let bytes = bytes.min(self.chunk.len() - self.consumed);
        self.consumed += bytes;
        self.position += bytes as u64;
    }
}

impl Read for Answer {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.fill_buf()?.read(buffer)?;
        self.consume(read);
        Ok(read)
    }
}
