//! Makes findings from words, and hands them to the host in batches.

use super::{
    Count, Escaping, Finding, Meaning, Notation, OpenRecord, Span, Statement, Subject, UnclearRecord, Verdict, Word,
};
use crate::Failure;

/// Findings that go to the host in one call.
const BATCH: usize = 1024;
const MOST_REASONS: usize = 8;
pub(super) const MOST_WORD_BYTES: usize = 1024;

/// A call of the interface `findings`.
pub(super) enum Call<'a> {
    Report(&'a [Statement]),
    ReportRecords(&'a [OpenRecord]),
    StopAt { offset: u64, is_after_trailer: bool },
    Count(Count),
    SetNotation(Notation),
    NameDelivery(Span, Escaping),
}

/// Takes the calls: the host, or a test.
type Sink = Box<dyn Fn(Call<'_>) -> Result<(), Failure>>;

/// Where a reader reports what it finds.
pub struct Findings {
    sink: Sink,
    waiting: Vec<Statement>,
    waiting_records: Vec<OpenRecord>,
    trailer_end: Option<u64>,
    failed: Option<Failure>,
}

impl Findings {
    pub(super) fn new(sink: Sink) -> Self {
        Self { sink, waiting: Vec::new(), waiting_records: Vec::new(), trailer_end: None, failed: None }
    }

    /// Reports one statement. The host gets them in batches, so a failure may be about an earlier one.
    pub fn report(&mut self, finding: Finding) -> Result<(), Failure> {
        self.report_statement(finding.into())
    }

    /// Says how the whole answer writes its words. Call it before the first finding.
    pub fn set_notation(&mut self, notation: Notation) -> Result<(), Failure> {
        self.hand_over()?;
        (self.sink)(Call::SetNotation(notation))
    }

    /// Reports a finding with more than its words say: a row's number, a result, or that a person should look at it.
    pub fn report_statement(&mut self, statement: Statement) -> Result<(), Failure> {
        self.waiting.push(statement);
        if self.waiting.len() < BATCH { Ok(()) } else { self.hand_over() }
    }

    /// Reports a record that the host must check, such as an entry on a bank account.
    pub fn report_record(&mut self, record: OpenRecord) -> Result<(), Failure> {
        self.waiting_records.push(record);
        if self.waiting_records.len() < BATCH { Ok(()) } else { self.hand_over() }
    }

    /// Reports a record at this offset that may refuse something, but does not say what. A person is shown its `words`.
    pub fn report_unclear<'a>(&mut self, at: u64, words: impl IntoIterator<Item = &'a Word>) -> Result<(), Failure> {
        let words = words.into_iter().fold(Finding::file(&Word::new(at, [])), Finding::because).reason;
        self.report_record(OpenRecord::Unclear(UnclearRecord { at, words, escaping: Escaping::Plain }))
    }

    /// Says that this trailer ends the answer, so that whatever follows it need not be read.
    pub fn end_at_trailer(&mut self, trailer: &Word) {
        self.trailer_end = Some(trailer.span().at + trailer.bytes().len() as u64);
    }

    /// Hands over the rest. The host cannot see how much of a buffered chunk was consumed, so it is told.
    pub(super) fn finish(mut self, first_unread: Option<u64>) -> Result<(), Failure> {
        self.hand_over()?;
        let Some(offset) = first_unread else { return Ok(()) };
        (self.sink)(Call::StopAt { offset, is_after_trailer: self.trailer_end.is_some_and(|end| end <= offset) })
    }

    /// Reports one of the partner's own counts, which the host checks against the file that it sent.
    pub fn count(&mut self, count: Count) -> Result<(), Failure> {
        (self.sink)(Call::Count(count))
    }

    /// Names the delivery of an answer that may have no finding, such as an empty list of errors. Call it last.
    pub fn name_delivery(&mut self, delivery: &Word, escaping: Escaping) -> Result<(), Failure> {
        self.hand_over()?;
        (self.sink)(Call::NameDelivery(delivery.trim().span(), escaping))
    }

    /// After a failure every further call is the same failure, so that a lost batch cannot go unnoticed.
    pub(super) fn hand_over(&mut self) -> Result<(), Failure> {
        if self.failed.is_none() && !self.waiting.is_empty() {
            self.failed = (self.sink)(Call::Report(&self.waiting)).err();
        }
        if self.failed.is_none() && !self.waiting_records.is_empty() {
            self.failed = (self.sink)(Call::ReportRecords(&self.waiting_records)).err();
        }
        self.waiting.clear();
        self.waiting_records.clear();
        self.failed.clone().map_or(Ok(()), Err)
    }
}

impl Finding {
    /// A result for the delivered file as a whole. `code` is the partner's word for it, which is shown also to people who
    /// may not see the content of files.
    pub fn file(code: &Word) -> Self {
        let code = code.trim().span();
        Self { delivery: None, subject: Subject::File, code, reason: Vec::new(), escaping: Escaping::Plain }
    }

    /// A result for one row, with a word for each column of its key.
    pub fn row<'a>(key: impl IntoIterator<Item = &'a Word>, code: &Word) -> Self {
        Self { subject: Subject::Row(key.into_iter().map(|word| word.trim().span()).collect()), ..Self::file(code) }
    }

    /// A result for several rows that the answer names only together.
    pub fn group(name: &Word, code: &Word) -> Self {
        Self { subject: Subject::Group(name.trim().span()), ..Self::file(code) }
    }

    /// Adds the word that names the delivery: our key, our file's name or stem, the serial number or the builder's reference.
    #[must_use]
    pub fn of(self, delivery: &Word) -> Self {
        Self { delivery: Some(delivery.trim().span()), ..self }
    }

    /// Adds a word that says why. It is left out if it is blank or there are eight already, and shortened if it is too long.
    #[must_use]
    pub fn because(mut self, reason: &Word) -> Self {
        let reason = reason.trim();
        let is_within_character = |at: usize| reason.bytes().get(at).is_some_and(|byte| byte & 0xC0 == 0x80);
        let end = (MOST_WORD_BYTES - 3..=MOST_WORD_BYTES).rfind(|at| !is_within_character(*at));
        if !reason.is_blank() && self.reason.len() < MOST_REASONS {
            self.reason.push(reason.slice(0..end.unwrap_or(MOST_WORD_BYTES)).span());
        }
        self
    }

    /// Says how the file writes special characters in this finding's words.
    #[must_use]
    pub fn escaped(self, escaping: Escaping) -> Self {
        Self { escaping, ..self }
    }
}

impl From<Finding> for Statement {
    fn from(finding: Finding) -> Self {
        Self { finding, row: None, verdict: None, is_notice: false }
    }
}

impl Count {
    /// The number of rows that the partner found in the file.
    pub fn total(rows: &Word) -> Self {
        Self { delivery: None, rows: rows.trim().span(), code: None, verdict: None, escaping: Escaping::Plain }
    }

    /// A number of rows that have the result `code`.
    pub fn with_result(rows: &Word, code: &Word) -> Self {
        Self { code: Some(code.trim().span()), ..Self::total(rows) }
    }

    /// Adds the word that names the delivery, as [`Finding::of`] does.
    #[must_use]
    pub fn of(self, delivery: &Word) -> Self {
        Self { delivery: Some(delivery.trim().span()), ..self }
    }
}

impl Meaning {
    /// The meanings of a table that has the words for each verdict.
    pub fn list(table: &[(Verdict, &[&str])]) -> Vec<Self> {
        let words = table.iter().flat_map(|(verdict, codes)| codes.iter().map(|code| (*verdict, *code)));
        words.map(|(verdict, code)| Self { code: code.to_owned(), verdict }).collect()
    }
}
