//! Cuts the file into records. The parser says where each field ends; its words are then taken as the file writes them.

use std::io::BufRead as _;

use csv_core::{ReadFieldResult, Reader, ReaderBuilder};
use waybill_guest::Failure;
use waybill_guest::answers::{Answer, Word};

use crate::delimiter::delimiter_of;
use crate::options::Options;

/// A longer record means that a quote was never closed.
const MOST_RECORD_BYTES: u64 = 1 << 20;
/// Old programs end a file with it.
const END_OF_FILE: &[u8] = b"\x1a";

pub struct Record {
    /// The line on which it begins, from 1.
    pub line: u64,
    /// Without the quotes around them.
    pub fields: Vec<Word>,
    /// A quoted field has a quote in it, which is written twice.
    pub has_doubled_quotes: bool,
    /// Only the file's last record can be without.
    pub has_line_break: bool,
}

pub struct Records<'a> {
    answer: &'a mut Answer,
    parser: Reader,
    delimiter: u8,
    /// A line with this many fields looks like a record. It is the first record's number, unless there are several types.
    width: Option<usize>,
    quotes: Option<bool>,
    /// Where the parser puts its own copy of a field, which nothing reads.
    unused: Vec<u8>,
}

impl<'a> Records<'a> {
    /// `answer` stands at the table's first line.
    pub fn new(answer: &'a mut Answer, options: &Options) -> Result<Self, Failure> {
        let delimiter = match options.delimiter {
            Some(delimiter) => delimiter,
            None => delimiter_of(answer.fill_buf()?),
        };
        let mut parser = ReaderBuilder::new().delimiter(delimiter).quoting(options.quotes != Some(false)).build();
        parser.set_line(answer.line_number() + 1);
        let width = (!options.other_records.is_empty()).then_some(1);
        Ok(Self { answer, parser, delimiter, quotes: options.quotes, width, unused: vec![0; 4096] })
    }

    /// The next record that has more than blanks and separators.
    pub fn next_record(&mut self) -> Result<Option<Record>, Failure> {
        while let Some(record) = self.next_of_any()? {
            if record.fields.iter().any(|field| !field.is_blank() && field.bytes() != END_OF_FILE) {
                return Ok(Some(record));
            }
        }
        Ok(None)
    }

    fn next_of_any(&mut self) -> Result<Option<Record>, Failure> {
        let start = self.answer.position();
        let mut record =
            Record { line: self.parser.line(), fields: Vec::new(), has_doubled_quotes: false, has_line_break: false };
        let mut shape = Shape::default();
        let (mut at, mut written) = (start, Vec::<u8>::new());
        loop {
            let chunk = self.answer.fill_buf()?;
            let is_at_end = chunk.is_empty();
            let (result, length, _) = self.parser.read_field(chunk, &mut self.unused);
            written.extend(chunk.iter().take(length));
            self.answer.consume(length);
            if self.answer.position() - start > MOST_RECORD_BYTES {
                return Err(
                    format!("line {} is longer than 1 MiB, or has a quote that is not closed", record.line).into()
                );
            }
            let record_end = match result {
                ReadFieldResult::End => return Ok(None),
                ReadFieldResult::InputEmpty | ReadFieldResult::OutputFull => continue,
                ReadFieldResult::Field { record_end } => record_end,
            };
            if !is_at_end {
                // The delimiter or the line break.
                written.pop();
            }
            if record.fields.is_empty() {
                // The parser has skipped blank lines, and the LF of the last line's CRLF.
                let breaks = written.iter().take_while(|byte| b"\r\n".contains(byte));
                record.line += breaks.map(|byte| u64::from(*byte == b'\n')).sum::<u64>();
            }
            let field = Word::new(at, std::mem::take(&mut written));
            if self.quotes == Some(false) {
                record.fields.push(field.trim());
            } else {
                shape.add_field(
                    if record.fields.is_empty() { field.bytes().trim_ascii_start() } else { field.bytes() },
                    self.delimiter,
                );
                record.push(&field)?;
            }
            at = self.answer.position();
            if record_end {
                if self.quotes.is_none() && shape.is_several_records(*self.width.get_or_insert(record.fields.len())) {
                    return Err(format!("a quote in line {} joins lines that each look like a line of the table: set quotes = \"no\" under [answers.options] if the partner quotes nothing, and otherwise \"yes\"", record.line).into());
                }
                record.has_line_break = !is_at_end;
                return Ok(Some(record));
            }
        }
    }
}

/// How many fields each line of a record would have if its quotes meant nothing.
#[derive(Default)]
struct Shape {
    earlier_lines: Vec<usize>,
    last_line: usize,
}

impl Shape {
    fn add_field(&mut self, written: &[u8], delimiter: u8) {
        for (index, line) in written.split(|byte| b"\r\n".contains(byte)).enumerate() {
            if index > 0 && line.is_empty() {
                continue;
            }
            if index > 0 {
                self.earlier_lines.push(std::mem::take(&mut self.last_line));
            }
            self.last_line += line.split(|byte| *byte == delimiter).count();
        }
    }

    fn is_several_records(&self, width: usize) -> bool {
        !self.earlier_lines.is_empty()
            && self.earlier_lines.iter().chain([&self.last_line]).all(|fields| *fields >= width)
    }
}

impl Record {
    fn push(&mut self, written: &Word) -> Result<(), Failure> {
        let field = written.trim();
        let is_balanced = || field.bytes().iter().fold(true, |is_even, byte| is_even ^ (*byte == b'"'));
        let field = match field.bytes() {
            [b'"', ..] if !is_balanced() => {
                return Err(
                    format!("line {} has a quote that is not closed: the file may be cut off", self.line).into()
                );
            }
            [b'"', inner @ .., b'"'] => {
                self.has_doubled_quotes |= inner.contains(&b'"');
                field.slice(1..field.bytes().len() - 1)
            }
            _ => field,
        };
        self.fields.push(field);
        Ok(())
    }
}
