//! Cuts the words that a finding points to out of the answer.

use super::answer::Source;
use super::decoding;
use super::spans::MOST_WORD_BYTES;
use super::values::whole_number;
use super::{
    About, Count, Escaping, Location, Notation, Place, Review, RowNumber, Span, Statement, Subject, TextFinding,
};
use crate::Failure;

const PAGE_BYTES: u32 = 32 << 10;
const PAGES: usize = 32;
const MOST_READ_BYTES: u32 = 1 << 20;

pub(super) struct Cutter {
    source: Source,
    pub notation: Option<Notation>,
    /// Each with its offset. The one that was used last is at the end.
    pages: Vec<(u64, Vec<u8>)>,
    /// The first word of the current finding that the host will refuse. Its message is to name that word's place.
    invalid_at: Option<u64>,
}

impl Cutter {
    pub fn new(source: Source) -> Self {
        Self { source, notation: None, pages: Vec::new(), invalid_at: None }
    }

    pub fn statement(&mut self, statement: Statement) -> Result<TextFinding, Failure> {
        let Statement { finding, row, verdict, is_notice } = statement;
        let escaping = finding.escaping;
        Ok(TextFinding {
            delivery: finding.delivery.map(|span| self.word(span, escaping)).transpose()?,
            subject: match (finding.subject, row) {
                (Subject::File, None) => About::File,
                (Subject::File, Some(RowNumber::Line(span))) => About::Line(self.number(span, escaping)?),
                (Subject::File, Some(RowNumber::Position(Place { row, of }))) => About::Position((row, of)),
                (Subject::Group(span), None) => About::Group(self.word(span, escaping)?),
                (Subject::Row(key), None) => {
                    About::Row(key.iter().map(|span| self.word(*span, escaping)).collect::<Result<_, _>>()?)
                }
                (_, Some(_)) => {
                    return Err(Failure::Invalid("a finding has a row's number together with a key or a group".into()));
                }
            },
            code: Some(self.word(finding.code, escaping)?),
            reason: finding.reason.iter().map(|span| self.text(*span, escaping)).collect::<Result<_, _>>()?,
            verdict,
            review: is_notice.then_some(Review::Notice),
            place: Some(Location::Byte(self.invalid_at.take().unwrap_or(finding.code.at))),
        })
    }

    pub fn count(&mut self, Count { delivery, rows, code, verdict, escaping }: Count) -> Result<TextFinding, Failure> {
        Ok(TextFinding {
            delivery: delivery.map(|span| self.word(span, escaping)).transpose()?,
            subject: About::Count(self.number(rows, escaping)?),
            code: code.map(|span| self.word(span, escaping)).transpose()?,
            reason: Vec::new(),
            verdict,
            review: None,
            place: Some(Location::Byte(self.invalid_at.take().unwrap_or(code.unwrap_or(rows).at))),
        })
    }

    fn number(&mut self, span: Span, escaping: Escaping) -> Result<String, Failure> {
        let word = self.text(span, escaping)?;
        self.invalid_at = self.invalid_at.or(whole_number(&word).is_none().then_some(span.at));
        Ok(word)
    }

    fn word(&mut self, span: Span, escaping: Escaping) -> Result<String, Failure> {
        let word = self.text(span, escaping)?;
        // A key that has lost a letter would match no row.
        if word.contains(char::REPLACEMENT_CHARACTER) && str::from_utf8(&(self.source)(span.at, span.length)?).is_err()
        {
            let at = span.at;
            return Err(format!("the value at byte {at} is not UTF-8: set `encoding` under [answers]").into());
        }
        self.invalid_at = self.invalid_at.or((word.is_empty() || word.len() > MOST_WORD_BYTES).then_some(span.at));
        Ok(word)
    }

    pub fn text(&mut self, Span { at, length }: Span, escaping: Escaping) -> Result<String, Failure> {
        let offset = at - at % u64::from(PAGE_BYTES);
        let page = match self.pages.iter().rposition(|(kept, _)| *kept == offset) {
            Some(index) => self.pages.remove(index).1,
            None => (self.source)(offset, PAGE_BYTES)?,
        };
        let decode = |bytes: &[u8]| Some(decoding::text(bytes.get(..length as usize)?, self.notation, escaping));
        let text = match usize::try_from(at - offset).ok().and_then(|start| decode(page.get(start..)?)) {
            None => decode(&(self.source)(at, length.clamp(1, MOST_READ_BYTES))?),
            within_page => within_page,
        };
        if self.pages.len() == PAGES {
            self.pages.remove(0);
        }
        self.pages.push((offset, page));
        text.ok_or_else(|| Failure::Invalid(format!("the word at byte {at} is too long or outside the file")))
    }
}
