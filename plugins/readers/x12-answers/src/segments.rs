//! Cuts interchanges into segments, by the separators that each declares in its ISA segment.

use std::io::BufRead as _;

use waybill_guest::Failure;
use waybill_guest::answers::{Answer, Word};

/// A longer segment means that the terminator is not the one that the ISA segment declares.
const MOST_SEGMENT_BYTES: usize = 1 << 20;
const ISA_ELEMENTS: usize = 16;

#[derive(Clone)]
pub struct Segment {
    /// All of it, without its terminator.
    pub whole: Word,
    /// Such as `AK1`, without the line breaks that a partner who wraps lines may have put into it.
    pub id: String,
    /// The id is element 0.
    elements: Vec<Word>,
}

impl Segment {
    /// The text of an element, which is empty if it is missing.
    pub fn text(&self, index: usize) -> String {
        self.elements.get(index).map_or_default(without_line_breaks)
    }

    /// An element that a finding points to.
    pub fn word(&self, index: usize) -> Result<Word, Failure> {
        let id = &self.id;
        let word = self.elements.get(index).map(Word::trim).filter(|word| !word.is_blank());
        word.ok_or_else(|| format!("{id}{index:02} is missing").into())
    }

    /// A control number without its leading zeros, so that an interchange's and a group's are written alike.
    pub fn control_number(&self, index: usize) -> Result<Word, Failure> {
        let word = self.word(index)?;
        let length = word.bytes().len();
        let zeros =
            word.bytes().iter().take(length - 1).take_while(|byte| **byte == b'0' || is_line_break(**byte)).count();
        Ok(word.slice(zeros..length))
    }
}

pub struct Segments<'a> {
    answer: &'a mut Answer,
    separator: u8,
    terminator: u8,
}

impl<'a> Segments<'a> {
    pub fn new(answer: &'a mut Answer) -> Self {
        Self { answer, separator: 0, terminator: 0 }
    }

    /// Reads the next ISA segment, and takes its separators. It returns false at the file's end.
    pub fn begin_interchange(&mut self) -> Result<bool, Failure> {
        // Blanks and a mark for the file's end may follow an interchange.
        let Some(first) = self.next_byte_but(|byte| byte <= b' ')? else { return Ok(false) };
        let mut next = || self.next_byte_but(is_line_break);
        if [Some(first), next()?, next()?] != b"ISA".map(Some) {
            return Err("an interchange must begin with ISA: check `name` under [answers]".into());
        }
        let separator = next()?.ok_or("the ISA segment is cut off")?;
        for _ in 1..ISA_ELEMENTS {
            self.next_byte_but(|byte| byte != separator)?;
        }
        // The last element is one character, the separator of components, and the terminator follows it.
        self.next_byte_but(is_line_break)?;
        let mut terminator = self.next_byte_but(|_| false)?.ok_or("the ISA segment is cut off")?;
        // A line break is the terminator if a segment follows it. Otherwise the line was wrapped here.
        while is_line_break(terminator) {
            let next = self.answer.fill_buf()?.first().copied();
            let Some(next) = next.filter(|byte| !byte.is_ascii_alphanumeric() && !b" \t".contains(byte)) else { break };
            terminator = next;
            self.answer.consume(1);
        }
        if terminator == separator || [separator, terminator].iter().any(u8::is_ascii_alphanumeric) {
            return Err("the ISA segment does not declare its separators".into());
        }
        (self.separator, self.terminator) = (separator, terminator);
        Ok(true)
    }

    /// The next segment of the interchange, or none at the file's end.
    pub fn next_segment(&mut self) -> Result<Option<Segment>, Failure> {
        let terminator = self.terminator;
        let ends = |byte: u8| byte == terminator || (is_line_break(terminator) && is_line_break(byte));
        let Some(first) = self.next_byte_but(|byte| byte <= b' ' || ends(byte))? else { return Ok(None) };
        let (at, mut bytes) = (self.answer.position() - 1, vec![first]);
        loop {
            let chunk = self.answer.fill_buf()?;
            let end = chunk.iter().position(|byte| ends(*byte));
            let length = end.unwrap_or(chunk.len());
            bytes.extend(chunk.iter().take(length));
            self.answer.consume(length + usize::from(end.is_some()));
            if bytes.len() > MOST_SEGMENT_BYTES {
                return Err("a segment is longer than 1 MiB".into());
            }
            if end.is_some() || length == 0 {
                let whole = Word::new(at, bytes);
                let elements = whole.split(self.separator);
                let id = elements.first().map_or_default(without_line_breaks);
                return Ok(Some(Segment { whole, id, elements }));
            }
        }
    }

    fn next_byte_but(&mut self, is_skipped: impl Fn(u8) -> bool) -> Result<Option<u8>, Failure> {
        while let Some(byte) = self.answer.fill_buf()?.first().copied() {
            self.answer.consume(1);
            if !is_skipped(byte) {
                return Ok(Some(byte));
            }
        }
        Ok(None)
    }
}

const fn is_line_break(byte: u8) -> bool {
    matches!(byte, b'\r' | b'\n')
}

fn without_line_breaks(word: &Word) -> String {
    word.text().replace(['\r', '\n'], "")
}
