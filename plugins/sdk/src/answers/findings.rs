//! Makes findings, and hands them to the host in batches.

use super::cutter::Cutter;
use super::{
    About, Answer, Count, Escaping, Finding, Location, Meaning, Notation, Review, Statement, TextFinding, Verdict, Word,
};
use crate::Failure;

/// Findings that go to the host in one call.
const BATCH: usize = 1024;
/// Bytes of text after which a call is full. The host takes four times as many.
const CALL_BYTES: usize = 1 << 20;

/// A call of the interface `findings`.
#[derive(Clone, Copy)]
pub(super) enum Call<'a> {
    Report(&'a [TextFinding]),
    KeepText(&'a str),
    StopAt { offset: u64, is_after_trailer: bool },
}

/// Takes the calls: the host, or a test.
type Sink = Box<dyn Fn(Call<'_>) -> Result<(), Failure>>;

/// Where a reader reports what it finds. Most readers need only [`add`](Self::add).
pub struct Findings {
    sink: Sink,
    cutter: Cutter,
    waiting: Vec<TextFinding>,
    /// These have batches of their own, so that they do not change the order of a golden file's other lines.
    waiting_for_review: Vec<TextFinding>,
    waiting_bytes: usize,
    /// Something other than a skipped record was reported.
    has_any: bool,
    trailer_end: Option<u64>,
    failed: Option<Failure>,
}

impl Findings {
    pub(super) fn new(answer: &Answer, sink: Sink) -> Self {
        Self {
            sink,
            cutter: Cutter::new(answer.source()),
            waiting: Vec::new(),
            waiting_for_review: Vec::new(),
            waiting_bytes: 0,
            has_any: false,
            trailer_end: None,
            failed: None,
        }
    }

    /// Reports one statement. The host gets them in batches, so a failure may be about an earlier one.
    pub fn add(&mut self, finding: TextFinding) -> Result<(), Failure> {
        self.has_any |= finding.review != Some(Review::Skipped);
        self.waiting_bytes += finding.text_bytes();
        let batch = if finding.counts_as_it_is() { &mut self.waiting } else { &mut self.waiting_for_review };
        batch.push(finding);
        if batch.len() < BATCH && self.waiting_bytes < CALL_BYTES { Ok(()) } else { self.hand_over() }
    }

    /// Adds to the text that the host keeps and shows for an answer that people cannot read as it is, such as a workbook.
    pub fn keep_text(&mut self, mut text: &str) -> Result<(), Failure> {
        while let Some((chunk, rest)) = (CALL_BYTES..text.len()).find_map(|end| text.split_at_checked(end)) {
            (self.sink)(Call::KeepText(chunk))?;
            text = rest;
        }
        (self.sink)(Call::KeepText(text))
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

    /// After a failure every further call is the same failure, so that a lost batch cannot go unnoticed.
    fn hand_over(&mut self) -> Result<(), Failure> {
        for batch in [&mut self.waiting, &mut self.waiting_for_review] {
            if self.failed.is_none() && !batch.is_empty() {
                self.failed = (self.sink)(Call::Report(batch)).err();
            }
            batch.clear();
        }
        self.waiting_bytes = 0;
        self.failed.clone().map_or(Ok(()), Err)
    }
}

/// For findings that point to their words.
impl Findings {
    /// Cuts out a finding's words, and [adds](Self::add) it.
    pub fn report(&mut self, finding: Finding) -> Result<(), Failure> {
        self.report_statement(finding.into())
    }

    /// Says how the whole answer writes the words that are pointed to. Call it before the first finding.
    pub fn set_notation(&mut self, notation: Notation) -> Result<(), Failure> {
        self.cutter.notation = Some(notation);
        self.hand_over()
    }

    /// Reports a finding with more than its words say: a row's number, a result, or that a person should look at it.
    pub fn report_statement(&mut self, statement: Statement) -> Result<(), Failure> {
        let finding = self.cut(|cutter| cutter.statement(statement))?;
        self.add(finding)
    }

    /// Reports a statement that the host must check, such as an entry on a bank account.
    pub fn report_for_review(&mut self, statement: Statement, review: Review) -> Result<(), Failure> {
        let finding = self.cut(|cutter| cutter.statement(statement))?;
        self.add(TextFinding { review: Some(review), ..finding })
    }

    /// Reports a record at this offset that may refuse something, but does not say what. A person is shown its `words`.
    pub fn report_unclear<'a>(&mut self, at: u64, words: impl IntoIterator<Item = &'a Word>) -> Result<(), Failure> {
        let finding = words.into_iter().fold(Finding::file(&Word::new(at, [])), Finding::because);
        self.report_for_review(finding.into(), Review::Unclear)
    }

    /// Reports one of the partner's own counts, which the host checks against the file that it sent.
    pub fn count(&mut self, count: Count) -> Result<(), Failure> {
        self.has_any = true;
        let finding = self.cut(|cutter| cutter.count(count))?;
        (self.sink)(Call::Report(&[finding]))
    }

    /// Names the delivery of an answer that may have no finding, such as an empty list of errors. Call it last.
    pub fn name_delivery(&mut self, delivery: &Word, escaping: Escaping) -> Result<(), Failure> {
        if !self.has_any {
            let delivery = self.cut(|cutter| cutter.text(delivery.trim().span(), escaping))?;
            self.add(TextFinding::no_refusals().of(delivery))?;
        }
        self.hand_over()
    }

    /// A finding that cannot be cut out fails the reading, even if the reader goes on.
    fn cut<T>(&mut self, cut: impl FnOnce(&mut Cutter) -> Result<T, Failure>) -> Result<T, Failure> {
        cut(&mut self.cutter).map_err(|failure| self.failed.get_or_insert(failure).clone())
    }
}

impl TextFinding {
    /// A finding that has nothing but its subject yet.
    pub const fn about(subject: About) -> Self {
        Self { delivery: None, subject, code: None, reason: Vec::new(), verdict: None, review: None, place: None }
    }

    /// A result for the delivered file as a whole. `code` is the partner's word for it.
    pub fn file(code: impl Into<String>) -> Self {
        Self { code: Some(code.into()), ..Self::about(About::File) }
    }

    /// A result for one row, with a word for each column of its key.
    pub fn row(key: impl IntoIterator<Item = impl Into<String>>, code: impl Into<String>) -> Self {
        Self { subject: About::Row(key.into_iter().map(Into::into).collect()), ..Self::file(code) }
    }

    /// What an empty list of errors says.
    pub fn no_refusals() -> Self {
        Self { verdict: Some(Verdict::Refused), ..Self::about(About::Count("0".into())) }
    }

    /// Adds the word that names the delivery: our key, our file's name or stem, the serial number or the builder's reference.
    #[must_use]
    pub fn of(self, delivery: impl Into<String>) -> Self {
        Self { delivery: Some(delivery.into()), ..self }
    }

    /// Adds a text that says why, which may be blank.
    #[must_use]
    pub fn because(mut self, reason: impl Into<String>) -> Self {
        self.reason.push(reason.into());
        self
    }

    /// Adds its line in the answer or in the converted text, for the host's messages.
    #[must_use]
    pub fn at_line(self, number: u64) -> Self {
        Self { place: u32::try_from(number).ok().map(Location::Line), ..self }
    }

    fn text_bytes(&self) -> usize {
        let subject = match &self.subject {
            About::Row(key) => key.as_slice(),
            About::Line(word) | About::Group(word) | About::Count(word) => std::slice::from_ref(word),
            About::File | About::Position(_) => &[],
        };
        subject.iter().chain(&self.delivery).chain(&self.code).chain(&self.reason).map(String::len).sum()
    }

    pub(super) const fn counts_as_it_is(&self) -> bool {
        matches!(self.review, None | Some(Review::Notice))
    }
}

impl Meaning {
    /// The meanings of a table that has the words for each verdict.
    pub fn list(table: &[(Verdict, &[&str])]) -> Vec<Self> {
        let words = table.iter().flat_map(|(verdict, codes)| codes.iter().map(|code| (*verdict, *code)));
        words.map(|(verdict, code)| Self { code: code.to_owned(), verdict }).collect()
    }
}
