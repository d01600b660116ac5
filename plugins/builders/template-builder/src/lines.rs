//! The rendered text on its way to the file: line endings, the length of records, and the encoding.

use std::io::{self, Write};

use waybill_guest::table::{Charset, Encoder, Widths};
use waybill_guest::{Failure, Job};

use crate::edi::{HEAD_CHARACTERS, Separators};
use crate::escape::Format;

/// Text that needs no check of its characters is gathered up to this size.
const GATHERED_BYTES: usize = 16 << 10;

pub struct Lines<W> {
    output: W,
    encoder: Encoder,
    ending: &'static str,
    record_length: Option<usize>,
    widths: Widths,
    number: u64,
    length: usize,
    bytes: Vec<u8>,
    gathered: Vec<u8>,
    /// For X12 and EDIFACT: the separators, and the beginning of the file, which declares them too.
    edi: Option<(Separators, String)>,
}

impl<W: Write> Lines<W> {
    pub fn new(job: &Job, charset: Charset, format: &Format, output: W) -> Result<Self, Failure> {
        Ok(Self {
            output,
            encoder: charset.encoder(),
            ending: job.one_of("line_ending", &[("lf", "\n"), ("crlf", "\r\n"), ("none", "")])?,
            record_length: job.parsed("record_length")?,
            widths: Widths::read(job, charset)?,
            number: 1,
            length: 0,
            bytes: Vec::new(),
            gathered: Vec::new(),
            edi: if let Format::Edi(separators) = format { Some((separators.clone(), String::new())) } else { None },
        })
    }

    /// Of the line that is being written.
    pub fn number(&self) -> u64 {
        self.number + self.gathered.split(|byte| *byte == b'\n').count() as u64 - 1
    }

    pub fn finish(mut self) -> Result<(), Failure> {
        self.flush()?;
        if let Some((separators, head)) = &self.edi {
            separators.check_head(head)?;
        }
        if self.length > 0 {
            self.end_line()?;
        }
        self.bytes.clear();
        self.encoder.finish(&mut self.bytes);
        Ok(self.output.write_all(&self.bytes)?)
    }

    fn end_line(&mut self) -> io::Result<()> {
        if let Some(wanted) = self.record_length.filter(|wanted| *wanted != self.length) {
            return Err(io::Error::other(format!(
                "the record has {} {}, but `record_length` is {wanted}",
                self.length,
                self.widths.unit()
            )));
        }
        (self.number, self.length) = (self.number + 1, 0);
        Ok(())
    }

    fn write_lines(&mut self, bytes: &[u8]) -> io::Result<()> {
        for (index, part) in std::str::from_utf8(bytes).map_err(io::Error::other)?.split('\n').enumerate() {
            if index > 0 {
                self.end_line()?;
                self.encode(self.ending)?;
            }
            if self.record_length.is_some() {
                self.widths.check(part).map_err(io::Error::other)?;
                self.length += self.widths.of_text(part);
            }
            self.encode(part)?;
        }
        Ok(())
    }

    fn encode(&mut self, text: &str) -> io::Result<()> {
        if let Some((_, head)) = &mut self.edi {
            head.extend(text.chars().take(HEAD_CHARACTERS.saturating_sub(head.len())));
        }
        self.bytes.clear();
        self.encoder.encode(text, &mut self.bytes).map_err(|missing| io::Error::other(missing.told("a text")))?;
        self.output.write_all(&self.bytes)
    }
}

impl<W: Write> Write for Lines<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_all(bytes).map(|()| bytes.len())
    }

    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.record_length.is_some() || self.edi.is_some() || !matches!(self.encoder, Encoder::Utf8) {
            return self.write_lines(bytes);
        }
        self.gathered.extend_from_slice(bytes);
        if self.gathered.len() < GATHERED_BYTES { Ok(()) } else { self.flush() }
    }

    fn flush(&mut self) -> io::Result<()> {
        let mut gathered = std::mem::take(&mut self.gathered);
        let written = if gathered.is_empty() { Ok(()) } else { self.write_lines(&gathered) };
        gathered.clear();
        self.gathered = gathered;
        written
    }
}
