//! The rendered text on its way to the file: line endings, the length of records, and the encoding.

use std::io::{self, Write};

use waybill_guest::table::{Charset, Encoder};
use waybill_guest::{Failure, Job};

pub struct Lines<W> {
    output: W,
    encoder: Encoder,
    ending: &'static str,
    record_length: Option<usize>,
    number: u64,
    length: usize,
    bytes: Vec<u8>,
}

impl<W: Write> Lines<W> {
    pub fn new(job: &Job, charset: Charset, output: W) -> Result<Self, Failure> {
        Ok(Self {
            output,
            encoder: charset.encoder(),
            ending: job.one_of("line_ending", &[("lf", "\n"), ("crlf", "\r\n"), ("none", "")])?,
            record_length: job.parsed("record_length")?,
            number: 1,
            length: 0,
            bytes: Vec::new(),
        })
    }

    /// Of the line that is being written.
    pub const fn number(&self) -> u64 {
        self.number
    }

    pub fn finish(mut self) -> Result<(), Failure> {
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
                "the record has {} characters, but `record_length` is {wanted}",
                self.length
            )));
        }
        (self.number, self.length) = (self.number + 1, 0);
        Ok(())
    }

    fn encode(&mut self, text: &str) -> io::Result<()> {
        self.bytes.clear();
        self.encoder.encode(text, &mut self.bytes).map_err(|missing| io::Error::other(missing.told("a text")))?;
        self.output.write_all(&self.bytes)
    }
}

impl<W: Write> Write for Lines<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        for (index, part) in std::str::from_utf8(bytes).map_err(io::Error::other)?.split('\n').enumerate() {
            if index > 0 {
                self.end_line()?;
                self.encode(self.ending)?;
            }
            self.length += part.chars().count();
            self.encode(part)?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
