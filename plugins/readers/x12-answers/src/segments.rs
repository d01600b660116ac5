//! Cuts interchanges into segments, by the separators that each declares in its ISA segment.

use std::io::{BufRead as _, Read as _};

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
        let zeros = word.bytes().iter().take(length - 1).take_while(|byte| b"0\r\n".contains(byte)).count();
        Ok(word.slice(zeros..length))
    }
}

pub struct Segments<'a> {
    answer: &'a mut Answer,
    separator: char,
    terminator: char,
}

impl<'a> Segments<'a> {
    pub fn new(answer: &'a mut Answer) -> Self {
        Self { answer, separator: '\0', terminator: '\0' }
    }

    /// Reads the next ISA segment, and takes its separators. It returns false at the file's end.
    pub fn begin_interchange(&mut self) -> Result<bool, Failure> {
        // Blanks and a mark for the file's end may follow an interchange.
        let Some(first) = self.next_but(|one| one <= ' ')? else { return Ok(false) };
        let mut next = || self.next_but(is_line_break);
        if [Some(first), next()?, next()?] != ['I', 'S', 'A'].map(Some) {
            return Err("an interchange must begin with ISA: check `name` under [answers]".into());
        }
        let separator = next()?.ok_or("the ISA segment is cut off")?;
        for _ in 1..ISA_ELEMENTS {
            self.next_but(|one| one != separator)?;
        }
        // The last element is one character, the separator of components, and the terminator follows it.
        self.next_but(is_line_break)?;
        let mut terminator = self.next_but(|_| false)?.ok_or("the ISA segment is cut off")?;
        // A line break is the terminator if a segment follows it. Otherwise the line was wrapped here.
        while is_line_break(terminator) {
            let next = self.answer.fill_buf()?.first();
            if next.is_none_or(|byte| byte.is_ascii_alphanumeric() || b" \t".contains(byte)) {
                break;
            }
            terminator = self.next_but(|_| false)?.unwrap_or(terminator);
        }
        if terminator == separator || [separator, terminator].iter().any(char::is_ascii_alphanumeric) {
            return Err("the ISA segment does not declare its separators".into());
        }
        (self.separator, self.terminator) = (separator, terminator);
        Ok(true)
    }

    /// The next segment of the interchange, or none at the file's end.
    pub fn next_segment(&mut self) -> Result<Option<Segment>, Failure> {
        let terminator = self.terminator;
        let ends = |one: char| one == terminator || (is_line_break(terminator) && is_line_break(one));
        let Some(first) = self.next_but(|one| one <= ' ' || ends(one))? else { return Ok(None) };
        let (at, mut text) = (self.answer.position().saturating_sub(first.len_utf8() as u64), String::from(first));
        while let Some(next) = self.next_but(|_| false)?.filter(|one| !ends(*one)) {
            text.push(next);
            if text.len() > MOST_SEGMENT_BYTES {
                return Err("a segment is longer than 1 MiB".into());
            }
        }
        let word = |part: &str| Word::new(at + (part.as_ptr().addr() - text.as_ptr().addr()) as u64, part);
        let elements: Vec<_> = text.split(self.separator).map(word).collect();
        let id = elements.first().map_or_default(without_line_breaks);
        Ok(Some(Segment { whole: Word::new(at, text), id, elements }))
    }

    /// The next character that is not skipped. Some partners' separators are beyond ASCII.
    fn next_but(&mut self, is_skipped: impl Fn(char) -> bool) -> Result<Option<char>, Failure> {
        while let Some(byte) = self.answer.fill_buf()?.first().copied() {
            let character = if byte.is_ascii() {
                self.answer.consume(1);
                char::from(byte)
            } else {
                let mut bytes = vec![0; byte.leading_ones() as usize];
                self.answer.read_exact(&mut bytes)?;
                str::from_utf8(&bytes).ok().and_then(|text| text.parse().ok()).ok_or("the file is not UTF-8")?
            };
            if !is_skipped(character) {
                return Ok(Some(character));
            }
        }
        Ok(None)
    }
}

const fn is_line_break(character: char) -> bool {
    matches!(character, '\r' | '\n')
}

fn without_line_breaks(word: &Word) -> String {
    word.text().replace(['\r', '\n'], "")
}
