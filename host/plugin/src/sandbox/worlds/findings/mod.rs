//! `findings`: checks what a reader reports, and passes it on.

mod checks;
mod coverage;
// The tests of readers in Rust must clean a value as the host does.
#[path = "../../../../../../plugins/sdk/src/answers/values.rs"]
mod values;

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use tokio::time::Instant;
use waybill_rules::answers::mentions::ReportedWords;
use waybill_rules::job::evidence::A_VALUE;
use waybill_rules::job::remedy::Remedy;
use waybill_spool::SpoolError;

use self::checks::by_the_reader;
use self::coverage::Coverage;
use super::State;
use crate::sandbox::bindings::findings::{self as reported, Host, Review};
use crate::sandbox::bindings::types::Failure;
use crate::sandbox::call_error::{HostCallFault, HostTrap};
use crate::sandbox::meanings::Meanings;
use crate::sandbox::reader_output::ReaderOutput;

const MOST_IN_A_CALL: usize = 4096;
/// How many of the most recently read bytes are kept, in order to redact them from the reader's messages.
const REMEMBERED_BYTES: usize = 1 << 20;
/// Shorter words are not redacted, as with a builder's values.
const SHORTEST_REDACTED: usize = 4;

/// The state of a call that reads an answer.
pub(crate) struct Reading {
    /// The length of the answer and of its converted text.
    bytes: u64,
    meanings: Arc<Meanings>,
    output: ReaderOutput,
    record: Arc<ReadingRecord>,
    count: u64,
    /// How many of those are records that the settings skip.
    skipped: u64,
    pub coverage: Coverage,
    /// `None` if the reader's texts are not redacted.
    recent: Option<VecDeque<u8>>,
}

/// The part of that state that is still available after the call has failed or was dropped.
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

impl From<String> for Refusal {
    fn from(why: String) -> Self {
        Self::Invalid(why)
    }
}

/// What a function of the interface returns. The outer error is a trap.
type Reply = wasmtime::Result<Result<(), Failure>>;

impl Reading {
    pub fn new(
        bytes: u64,
        meanings: Arc<Meanings>,
        output: ReaderOutput,
        record: Arc<ReadingRecord>,
        is_redacted: bool,
    ) -> Self {
        Self {
            bytes,
            meanings,
            output,
            record,
            count: 0,
            skipped: 0,
            coverage: Coverage::default(),
            recent: is_redacted.then(VecDeque::new),
        }
    }

    pub const fn is_empty(&self) -> bool {
        self.count == self.skipped
    }

    /// Notes bytes that the reader has received.
    pub(super) fn remember(&mut self, offset: u64, bytes: &[u8]) {
        self.coverage.add(offset, offset + bytes.len() as u64);
        self.remember_content(bytes);
    }

    fn remember_content(&mut self, bytes: &[u8]) {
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

    async fn take(&mut self, found: Vec<reported::Finding>) -> Result<(), Refusal> {
        if let Some(why) = self.record.invalid() {
            return Err(why.to_owned().into());
        }
        if found.len() > MOST_IN_A_CALL {
            return Err(by_the_reader("more than 4,096 findings in one call").into());
        }
        // Each statement takes at least two bytes: one character for its result, and a separator.
        if self.count + found.len() as u64 > self.bytes.div_ceil(2) {
            return Err(by_the_reader("more findings than the file has room for").into());
        }
        note_words(&mut *self.output.words.lock().await, &found);
        let mut chunk = Vec::with_capacity(found.len());
        for one in found {
            self.count += 1;
            self.skipped += u64::from(matches!(one.review, Some(Review::Skipped)));
            chunk.extend(checks::check(one, self.count, &self.meanings)?);
        }
        if chunk.is_empty() {
            return Ok(());
        }
        self.record.waits_since(Some(Instant::now()));
        let sent = self.output.findings.send(chunk).await;
        self.record.waits_since(None);
        sent.map_err(|_| Refusal::Host("the findings could not be stored".to_owned()))
    }

    async fn keep_text(&mut self, text: &str) -> Result<(), Refusal> {
        self.remember_content(text.as_bytes());
        self.bytes += text.len() as u64;
        self.output.text.append(text).await.map_err(|error| match error {
            SpoolError::TooLarge { .. } => Refusal::Invalid(
                "its converted text is too large; if that size is expected, raise most_mib under [answers] in partner.toml".to_owned(),
            ),
            error => Refusal::Host(error.to_string()),
        })
    }
}

fn note_words(words: &mut ReportedWords, found: &[reported::Finding]) {
    for one in found {
        match &one.subject {
            reported::Subject::Row(key) => words.add_row(key),
            reported::Subject::Group(name) => words.add_remark(name),
            _ => {}
        }
        for text in one.delivery.iter().chain(&one.code).chain(&one.reason) {
            words.add_remark(text);
        }
    }
}

impl Host for State {
    async fn report(&mut self, found: Vec<reported::Finding>) -> Reply {
        self.usage.host_call("findings.report");
        let Some(reading) = &mut self.reading else { return Ok(Err(outside_of_a_reading())) };
        let taken = reading.take(found).await;
        self.reply_to_reader(taken)
    }

    async fn keep_text(&mut self, text: String) -> Reply {
        self.usage.host_call("findings.keep-text");
        let Some(reading) = &mut self.reading else { return Ok(Err(outside_of_a_reading())) };
        let kept = reading.keep_text(&text).await;
        self.reply_to_reader(kept)
    }

    async fn stop_at(&mut self, offset: u64, is_after_trailer: bool) -> Reply {
        self.usage.host_call("findings.stop-at");
        let Some(reading) = &mut self.reading else { return Ok(Err(outside_of_a_reading())) };
        reading.coverage.stop_at(offset, is_after_trailer);
        Ok(Ok(()))
    }
}

fn outside_of_a_reading() -> Failure {
    Failure::Forbidden("findings can be reported only in `read-answer`".to_owned())
}

impl State {
    fn reply_to_reader(&mut self, taken: Result<(), Refusal>) -> Reply {
        let Some(Reading { record, .. }) = &self.reading else { return Ok(Err(outside_of_a_reading())) };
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
    use tokio::sync::mpsc::Receiver;
    use waybill_rules::answers::{AnswerResult, Finding};

    use super::*;
    use crate::sandbox::reader_output::ConvertedText;

    async fn reading() -> (State, Receiver<Vec<Finding>>) {
        let directory = tempfile::tempdir().unwrap();
        let spool = waybill_spool::Spool::open(directory.path()).unwrap();
        let mut draft = spool.create(100).unwrap();
        draft.write(b"OK;A&amp;B;Anna Lindqvist ").await.unwrap();
        let file = draft.finish().await.unwrap();
        let words = [("OK".to_owned(), AnswerResult::Accepted), ("PART".to_owned(), AnswerResult::PartlyAccepted)];
        let meanings = Arc::new(Meanings::join(Vec::new(), &words.into()).unwrap());
        let (mut state, (findings, receiver)) = (State::for_test(), tokio::sync::mpsc::channel(4));
        let output =
            ReaderOutput { findings, text: ConvertedText::new(spool.create(10).unwrap()), words: Arc::default() };
        state.reading = Some(Reading::new(file.bytes(), meanings, output, Arc::default(), true));
        state.input = Some(file);
        (state, receiver)
    }

    fn row(code: &str) -> reported::Finding {
        let (subject, code) = (reported::Subject::Row(vec!["7".into()]), Some(code.into()));
        reported::Finding {
            delivery: None,
            subject,
            code,
            reason: Vec::new(),
            verdict: None,
            review: None,
            place: None,
        }
    }

    async fn assert_unreadable(state: &mut State, why: &str) {
        let reply = state.report(vec![row("OK")]).await.unwrap();
        assert!(matches!(&reply, Err(Failure::Invalid(text)) if text.contains(why)), "{reply:?}");
    }

    #[tokio::test]
    async fn an_invalid_finding_is_remembered_although_the_reader_continues() {
        for (found, why) in [
            (vec![row("OK"), row(" \0")], "at finding 2 is empty"),
            (vec![row(&"x".repeat(1025))], "more than 1024 bytes"),
            (vec![row("Anna Lindqvist")], "the result at finding 1 has no known meaning"),
            (vec![row("PART")], "a single row cannot be"),
            (vec![reported::Finding { code: None, ..row("") }], "neither a code nor a verdict"),
            (vec![row("OK"); 14], "more findings than the file has room for"),
        ] {
            let (mut state, mut receiver) = reading().await;
            assert!(state.report(found).await.unwrap().is_err());
            assert_unreadable(&mut state, why).await;
            assert!(receiver.try_recv().is_err());
        }
    }

    #[tokio::test]
    async fn the_converted_text_is_limited_and_redacted_like_the_answer() {
        let (mut state, _receiver) = reading().await;
        crate::sandbox::bindings::input::Host::read(&mut state, 0, 100).await.unwrap().unwrap();
        state.keep_text("Berta".into()).await.unwrap().unwrap();
        assert_eq!(state.safe_text("line 1: Anna, Berta OK"), "line 1: (a value), (a value) OK");
        assert!(state.keep_text("Carlotta".into()).await.unwrap().is_err());
        assert_unreadable(&mut state, "raise most_mib").await;
    }
}
