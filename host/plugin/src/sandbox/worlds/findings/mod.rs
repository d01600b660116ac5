//! `findings`: checks what a reader points to, cuts it out of the host's copy of the answer, and passes it on.

mod coverage;
mod pages;
mod records;
mod words;

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use tokio::sync::mpsc::Sender;
use tokio::time::Instant;
use waybill_rules::answers::{AnswerResult, Finding, MOST_REASON_CHARACTERS, MOST_WORD_BYTES, RecordKind, Subject};
use waybill_rules::job::evidence::A_VALUE;
use waybill_rules::job::remedy::Remedy;
use waybill_spool::SpoolFile;

use self::coverage::Coverage;
use self::pages::{MOST_SPAN_BYTES, Pages};
use super::State;
use crate::sandbox::bindings::findings::{
    self as reported, Escaping, Host, Notation, Place, RowNumber, Span, Statement,
};
use crate::sandbox::bindings::types::Failure;
use crate::sandbox::call_error::{HostCallFault, HostTrap};
use crate::sandbox::meanings::{Meanings, result_of};

/// The plugin interface documents these two limits.
const MOST_IN_A_CALL: usize = 4096;
const MOST_REASONS: usize = 8;
const MOST_KEY_COLUMNS: usize = 16;
/// A longer word for a result is not repeated in a message, because it may be anything out of the file.
const SHOWN_CODE_CHARACTERS: usize = 12;
/// So many of the bytes that the reader has read last are searched for what its texts quote.
const REMEMBERED_BYTES: usize = 1 << 20;
/// Shorter words are not redacted, as with a builder's values.
const SHORTEST_REDACTED: usize = 4;

/// What a call that reads an answer holds.
pub(crate) struct Reading {
    pages: Pages,
    meanings: Arc<Meanings>,
    receiver: Sender<Vec<Finding>>,
    record: Arc<ReadingRecord>,
    count: u64,
    /// So many of those are records that the settings skip.
    skipped: u64,
    pub coverage: Coverage,
    notation: Option<Notation>,
    /// `None` if the reader's texts are not redacted.
    recent: Option<VecDeque<u8>>,
}

/// What is still known of a reading after its call has failed or was dropped.
#[derive(Default)]
pub(crate) struct ReadingRecord {
    invalid: OnceLock<String>,
    /// The time that was spent waiting for the receiver, and the start of the wait that is under way.
    waits: Mutex<(Duration, Option<Instant>)>,
}

impl ReadingRecord {
    /// What was wrong with the first invalid finding. The answer is then unreadable, whatever the reader returned.
    pub fn invalid(&self) -> Option<&str> {
        self.invalid.get().map(String::as_str)
    }

    pub fn waited(&self) -> Duration {
        let (before, since) = *self.waits.lock().unwrap_or_else(PoisonError::into_inner);
        before + since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    fn waits_since(&self, since: Option<Instant>) {
        let before = self.waited();
        *self.waits.lock().unwrap_or_else(PoisonError::into_inner) = (before, since);
    }
}

enum Refusal {
    Invalid(String),
    Host(String),
}

fn by_the_reader(what: &str) -> Refusal {
    Refusal::Invalid(format!("the reader reported {what}; correct the reader"))
}

impl Reading {
    pub fn new(
        file: SpoolFile,
        meanings: Arc<Meanings>,
        receiver: Sender<Vec<Finding>>,
        record: Arc<ReadingRecord>,
        is_redacted: bool,
    ) -> Self {
        Self {
            pages: Pages::new(file),
            meanings,
            receiver,
            record,
            count: 0,
            skipped: 0,
            coverage: Coverage::default(),
            notation: None,
            recent: is_redacted.then(VecDeque::new),
        }
    }

    pub const fn is_empty(&self) -> bool {
        self.count == self.skipped
    }

    /// Notes bytes that the reader has received.
    pub(super) fn remember(&mut self, offset: u64, bytes: &[u8]) {
        self.coverage.add(offset, offset + bytes.len() as u64);
        if let Some(recent) = &mut self.recent {
            recent.extend(bytes);
            recent.drain(..recent.len().saturating_sub(REMEMBERED_BYTES));
        }
    }

    /// Removes from a reader's text each run of letters and digits that occurs in what it has read last.
    pub(super) fn without_content(&self, text: &str) -> String {
        let Some(recent) = &self.recent else { return text.to_owned() };
        let bytes = <[&[u8]; 2]>::from(recent.as_slices()).concat();
        let content = String::from_utf8_lossy(&bytes);
        let mut kept = String::new();
        for piece in text.split_inclusive(|character: char| !character.is_alphanumeric()) {
            let word = piece.trim_end_matches(|character: char| !character.is_alphanumeric());
            let is_content = word.chars().count() >= SHORTEST_REDACTED && content.contains(word);
            kept.extend([if is_content { A_VALUE } else { word }, piece.strip_prefix(word).unwrap_or_default()]);
        }
        kept
    }

    /// Checks that the reader may report so many more findings.
    fn admit(&mut self, findings: usize) -> Result<(), Refusal> {
        if let Some(why) = self.record.invalid() {
            return Err(Refusal::Invalid(why.to_owned()));
        }
        if findings > MOST_IN_A_CALL {
            return Err(by_the_reader("more than 4,096 findings in one call"));
        }
        self.count += findings as u64;
        // A statement takes at least a sign for its result and a separator.
        if self.count > self.pages.file_bytes().div_ceil(2) {
            return Err(by_the_reader("more findings than the file has room for"));
        }
        Ok(())
    }

    async fn take_count(&mut self, counted: reported::Count) -> Result<(), Refusal> {
        self.admit(1)?;
        let reported::Count { delivery, rows, code, verdict, escaping } = counted;
        let rows = self.number(rows, escaping, "a count").await?;
        let mut finding = if let Some(code) = code {
            let subject = reported::Subject::File;
            let finding = reported::Finding { delivery, subject, code, reason: Vec::new(), escaping };
            self.finding(Statement { verdict, ..plain_statement(finding) }).await?
        } else {
            let delivery = self.delivery(delivery, escaping).await?;
            let result = verdict.map_or(AnswerResult::Received, result_of);
            Finding::implied(delivery, Subject::File, result)
        };
        finding.subject = if code.is_some() || verdict.is_some() { Subject::Count(rows) } else { Subject::Total(rows) };
        finding.is_notice = false;
        if finding.result == AnswerResult::PartlyAccepted {
            finding.result = AnswerResult::Accepted;
        }
        self.pass_on(vec![finding]).await
    }

    /// An answer without findings counts no refusals, and that count ties it to its delivery.
    async fn take_delivery(&mut self, span: Span, escaping: Escaping) -> Result<(), Refusal> {
        if !self.is_empty() {
            return Ok(());
        }
        self.admit(1)?;
        let delivery = self.delivery(Some(span), escaping).await?;
        self.pass_on(vec![Finding::implied(delivery, Subject::Count(0), AnswerResult::Refused)]).await
    }

    async fn take(&mut self, found: Vec<Statement>) -> Result<(), Refusal> {
        self.admit(found.len())?;
        let mut chunk = Vec::with_capacity(found.len());
        for one in found {
            chunk.push(self.finding(one).await?);
        }
        self.pass_on(chunk).await
    }

    async fn pass_on(&mut self, chunk: Vec<Finding>) -> Result<(), Refusal> {
        if chunk.is_empty() {
            return Ok(());
        }
        self.record.waits_since(Some(Instant::now()));
        let sent = self.receiver.send(chunk).await;
        self.record.waits_since(None);
        sent.map_err(|_| Refusal::Host("the findings could not be stored".to_owned()))
    }

    async fn finding(&mut self, statement: Statement) -> Result<Finding, Refusal> {
        let Statement { finding: found, row, verdict, is_notice } = statement;
        let reported::Finding { delivery, subject, code: code_span, reason, escaping } = found;
        let delivery = self.delivery(delivery, escaping).await?;
        let subject = match subject {
            reported::Subject::File => match row {
                None => Subject::File,
                Some(RowNumber::Line(span)) => Subject::Line(self.number(span, escaping, "a line").await?),
                Some(RowNumber::Position(Place { row, of })) if (1..=of).contains(&row) => {
                    Subject::Position { row: row.into(), of: of.into() }
                }
                Some(RowNumber::Position(_)) => return Err(by_the_reader("a position outside of its list")),
            },
            _ if row.is_some() => return Err(by_the_reader("a row's number together with a key or a group")),
            reported::Subject::Group(span) => Subject::Group(self.word(span, escaping, "a group").await?),
            reported::Subject::Row(spans) if (1..=MOST_KEY_COLUMNS).contains(&spans.len()) => {
                let mut key = Vec::with_capacity(spans.len());
                for span in spans {
                    key.push(self.word(span, escaping, "a row").await?);
                }
                Subject::Row(key)
            }
            reported::Subject::Row(_) => return Err(by_the_reader("a row whose key has no word, or more than 16")),
        };
        let code = self.word(code_span, escaping, "the result").await?;
        let about_code = |what: &str| {
            let shown =
                if code.chars().count() <= SHOWN_CODE_CHARACTERS { format!(" {code:?}") } else { String::new() };
            Refusal::Invalid(format!(
                "the result{shown} at byte {} {what} under [answers] in partner.toml",
                code_span.at
            ))
        };
        let (meaning, is_notice) = self.meanings.of_statement(&code, verdict, is_notice);
        let result = match (meaning, &subject) {
            (None, _) => {
                return Err(about_code(
                    "has no known meaning; ask the partner, and add it to `accepted`, `received`, `partly_accepted` or `refused`",
                ));
            }
            (Some(AnswerResult::PartlyAccepted), Subject::Row(_) | Subject::Line(_) | Subject::Position { .. }) => {
                return Err(about_code(
                    "means partly accepted, which a single row cannot be; ask the partner, and give it another meaning",
                ));
            }
            // The answer does not say which of its rows were refused, so the group needs a person.
            (Some(AnswerResult::PartlyAccepted), Subject::Group(_)) => AnswerResult::Refused,
            (Some(result), _) => result,
        };
        let reason = self.reason(reason, escaping).await?;
        Ok(Finding { delivery, subject, code, result, is_notice, reason, kind: RecordKind::Statement })
    }

    async fn reason(&mut self, spans: Vec<Span>, escaping: Escaping) -> Result<Option<String>, Refusal> {
        if spans.len() > MOST_REASONS {
            return Err(by_the_reader("more than 8 reasons in a finding"));
        }
        let mut reasons = Vec::new();
        for span in spans {
            reasons.push(self.text(span, escaping, "a reason").await?);
        }
        reasons.retain(|text| !text.is_empty());
        Ok((!reasons.is_empty()).then(|| shortened(reasons.join(" "))))
    }

    async fn number(&mut self, span: Span, escaping: Escaping, what: &str) -> Result<u64, Refusal> {
        let word = self.word(span, escaping, what).await?;
        // Some programs write every number as a float.
        word.strip_suffix(".0").unwrap_or(&word).parse::<u32>().map(u64::from).map_err(|_| {
            let at = span.at;
            Refusal::Invalid(format!(
                "the word for {what} at byte {at} is no whole number; ask the partner, or check the reader's settings"
            ))
        })
    }

    async fn delivery(&mut self, span: Option<Span>, escaping: Escaping) -> Result<Option<String>, Refusal> {
        let Some(span) = span else { return Ok(None) };
        self.word(span, escaping, "the delivery").await.map(Some)
    }

    async fn word(&mut self, span: Span, escaping: Escaping, what: &str) -> Result<String, Refusal> {
        let word = self.text(span, escaping, what).await?;
        if word.is_empty() {
            let at = span.at;
            return Err(Refusal::Invalid(format!(
                "the word for {what} at byte {at} is empty; ask the partner, or check the reader's settings"
            )));
        }
        Ok(word)
    }

    async fn text(&mut self, Span { at, length }: Span, escaping: Escaping, what: &str) -> Result<String, Refusal> {
        if at.checked_add(length.into()).is_none_or(|end| end > self.pages.file_bytes()) {
            return Err(by_the_reader(&format!("a word for {what} that lies outside the file")));
        }
        let too_long = || {
            Refusal::Invalid(format!(
                "the word for {what} at byte {at} has more than {MOST_WORD_BYTES} bytes; ask the partner, or check the reader's settings"
            ))
        };
        if length as usize > MOST_SPAN_BYTES {
            return Err(too_long());
        }
        let bytes = self.pages.cut(at, length as usize).await.map_err(|error| Refusal::Host(error.to_string()))?;
        if bytes.trim_ascii().len() > MOST_WORD_BYTES {
            return Err(too_long());
        }
        Ok(words::text(bytes, self.notation, escaping))
    }
}

const fn plain_statement(finding: reported::Finding) -> Statement {
    Statement { finding, row: None, verdict: None, is_notice: false }
}

fn shortened(reason: String) -> String {
    if reason.chars().count() <= MOST_REASON_CHARACTERS {
        return reason;
    }
    reason.chars().take(MOST_REASON_CHARACTERS - 1).chain(['…']).collect()
}

impl Host for State {
    async fn report(&mut self, found: Vec<reported::Finding>) -> wasmtime::Result<Result<(), Failure>> {
        self.report_statements(found.into_iter().map(plain_statement).collect()).await
    }

    async fn name_delivery(&mut self, delivery: Span, written: Escaping) -> wasmtime::Result<Result<(), Failure>> {
        self.usage.host_call("findings.name-delivery");
        let Some(reading) = &mut self.reading else { return Ok(Err(outside_of_a_reading())) };
        let (taken, record) = (reading.take_delivery(delivery, written).await, Arc::clone(&reading.record));
        self.reply_to_reader(taken, &record)
    }

    async fn set_notation(&mut self, written: Notation) -> wasmtime::Result<Result<(), Failure>> {
        self.usage.host_call("findings.set-notation");
        let Some(reading) = &mut self.reading else { return Ok(Err(outside_of_a_reading())) };
        reading.notation = Some(written);
        Ok(Ok(()))
    }

    async fn report_statements(&mut self, found: Vec<Statement>) -> wasmtime::Result<Result<(), Failure>> {
        self.usage.host_call("findings.report");
        let Some(reading) = &mut self.reading else { return Ok(Err(outside_of_a_reading())) };
        let (taken, record) = (reading.take(found).await, Arc::clone(&reading.record));
        self.reply_to_reader(taken, &record)
    }

    async fn report_records(&mut self, found: Vec<reported::OpenRecord>) -> wasmtime::Result<Result<(), Failure>> {
        self.usage.host_call("findings.report-records");
        let Some(reading) = &mut self.reading else { return Ok(Err(outside_of_a_reading())) };
        let (taken, record) = (reading.take_records(found).await, Arc::clone(&reading.record));
        self.reply_to_reader(taken, &record)
    }

    async fn stop_at(&mut self, offset: u64, is_after_trailer: bool) -> wasmtime::Result<Result<(), Failure>> {
        self.usage.host_call("findings.stop-at");
        let Some(reading) = &mut self.reading else { return Ok(Err(outside_of_a_reading())) };
        reading.coverage.stop_at(offset, is_after_trailer);
        Ok(Ok(()))
    }

    async fn report_count(&mut self, counted: reported::Count) -> wasmtime::Result<Result<(), Failure>> {
        self.usage.host_call("findings.report-count");
        let Some(reading) = &mut self.reading else { return Ok(Err(outside_of_a_reading())) };
        let (taken, record) = (reading.take_count(counted).await, Arc::clone(&reading.record));
        self.reply_to_reader(taken, &record)
    }
}

fn outside_of_a_reading() -> Failure {
    Failure::Forbidden("findings can be reported only in `read-answer`".to_owned())
}

impl State {
    fn reply_to_reader(
        &mut self,
        taken: Result<(), Refusal>,
        record: &ReadingRecord,
    ) -> wasmtime::Result<Result<(), Failure>> {
        match taken {
            Ok(()) => Ok(Ok(())),
            Err(Refusal::Invalid(why)) => Ok(Err(Failure::Invalid(record.invalid.get_or_init(|| why).clone()))),
            Err(Refusal::Host(what)) => {
                self.note_fault(HostCallFault::Host { what: what.clone(), remedy: Remedy::AnotherAttempt });
                Err(HostTrap::Host(what).into())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What a hostile reader could report. Each mistake stays on record, although the reader goes on.
    #[tokio::test]
    async fn a_reader_can_neither_invent_words_nor_quote_the_answer() {
        const FILE: &[u8] = b"OK;PART;Anna Lindqvist;   ";
        let directory = tempfile::tempdir().unwrap();
        let mut draft = waybill_spool::Spool::open(directory.path()).unwrap().create(100).unwrap();
        draft.write(FILE).await.unwrap();
        let file = draft.finish().await.unwrap();
        let words = [("OK".to_owned(), AnswerResult::Accepted), ("PART".to_owned(), AnswerResult::PartlyAccepted)];
        let meanings = Arc::new(Meanings::join(Vec::new(), &words.into()).unwrap());
        let row = |at, length| reported::Finding {
            delivery: None,
            subject: reported::Subject::Row(vec![Span { at: 8, length: 4 }]),
            code: Span { at, length },
            reason: Vec::new(),
            escaping: Escaping::Plain,
        };
        for (found, why) in [
            (vec![row(0, 2), row(u64::MAX, 2)], "outside the file"),
            (vec![row(23, 3)], "is empty"),
            (vec![row(8, 14)], "the result at byte 8 has no known meaning"),
            (vec![row(3, 4)], "a single row cannot be"),
            (vec![row(0, 2); 14], "more findings than the file has room for"),
        ] {
            let (sender, mut receiver) = tokio::sync::mpsc::channel(4);
            let (mut state, record) = (State::for_test(), Arc::new(ReadingRecord::default()));
            state.reading = Some(Reading::new(file.clone(), Arc::clone(&meanings), sender, Arc::clone(&record), true));
            state.input = Some(file.clone());
            assert!(state.report(found).await.unwrap().is_err());
            assert!(state.report(vec![row(0, 2)]).await.unwrap().is_err());
            assert!(record.invalid().unwrap().contains(why), "{:?}", record.invalid());
            assert!(receiver.try_recv().is_err());
            crate::sandbox::bindings::input::Host::read(&mut state, 0, 100).await.unwrap().unwrap();
            assert_eq!(state.safe_text("line 1: \"Anna Lindqvist\" OK"), "line 1: \"(a value) (a value)\" OK");
        }
    }
}
