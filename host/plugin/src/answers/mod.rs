//! Decrypts and unpacks one of the partner's answers, and runs the bundle's reader on it.
//!
//! No error from this module quotes the answer's content, apart from a short result code.

mod decoding;
mod keys;
mod opening;

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::sync::mpsc::Sender;
use tokio::time::Instant;
use uuid::Uuid;
use waybill_bundle::AnswerTerms;
use waybill_envelope::Opened;
use waybill_rules::answers::Finding;
use waybill_rules::job::facts::Sha256;
use waybill_spool::{Spool, SpoolFile};

pub use self::keys::AnswerKeys;
pub use self::opening::{AnswerReport, OpenedAnswer};
use crate::bundle::{Bundle, LoadedReader};
use crate::destination::Destination;
use crate::sandbox::bindings::findings::FileKind;
use crate::sandbox::call::{Bounds, run};
use crate::sandbox::call_error::CallError;
use crate::sandbox::measure::Usage;
use crate::sandbox::reader_output::ReaderOutput;
use crate::sandbox::worlds::findings::{Reading, ReadingRecord};
use crate::sandbox::worlds::{CallIdentity, State, reader_settings};

/// What is known of an answer once it has been read to its end.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AnswerReading {
    /// False for a well-formed message of another kind, which has no findings.
    pub is_answer: bool,
    /// The positions of the reports that are of another kind, from 0.
    pub other_kinds: Vec<usize>,
    pub reader_digest: Sha256,
    /// The fingerprint of the key whose signature was verified.
    pub signed_by: Option<String>,
    pub was_encrypted: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AnswerError {
    /// The answer cannot be read because of the file, the keys or the reader. The text is a message for users.
    #[error("{0}")]
    Unreadable(String),
    /// The host could not do its part, so another try may succeed.
    #[error("{0}")]
    Host(String),
}

impl Bundle {
    /// Opens an answer as it was fetched, and sends its findings in chunks. They count only if this returns `Ok`.
    /// What is decrypted and unpacked goes into `spool`. `index` is the reader's position in the manifest.
    pub fn read_answer<'a>(
        &'a self,
        index: usize,
        destination: &'a Destination,
        name: &'a str,
        fetched: SpoolFile,
        spool: &'a Spool,
        output: ReaderOutput,
    ) -> BoxFuture<'a, Result<AnswerReading, AnswerError>> {
        Box::pin(async move {
            let (terms, reader) = self.reader(index)?;
            let mut answer = opening::open(terms, destination, fetched, spool).await?;
            let (mut reports, mut other_kinds, mut time_left) =
                (0, Vec::new(), Duration::from_secs(terms.read_seconds));
            while let Some(report) = answer.next_report().await? {
                if reports > 0 && output.findings.send(Vec::new()).await.is_err() {
                    return Err(AnswerError::Host("the findings are no longer recorded".to_owned()));
                }
                output.text.note_encryption(report.was_encrypted);
                let began = Instant::now();
                let read = self.run_reader(index, destination, name, &report, output.clone(), time_left).await;
                let is_answer = read.map_err(|error| match (error, report.name) {
                    (AnswerError::Unreadable(why), Some(file)) if is_part_of_a_workbook(&file) => {
                        AnswerError::Unreadable(format!(
                            "it is a workbook, which was unpacked like an archive; remove `unpack` under [answers] in \
                             partner.toml. In its file {file:?}, {why}"
                        ))
                    }
                    (AnswerError::Unreadable(why), Some(file)) => AnswerError::Unreadable(format!(
                        "the whole archive is ignored, because of its file {file:?}: {why}"
                    )),
                    (error, _) => error,
                })?;
                other_kinds.extend((!is_answer).then_some(reports));
                (reports, time_left) = (reports + 1, time_left.saturating_sub(began.elapsed()));
            }
            let (is_answer, Opened { was_encrypted, signed_by }) = (other_kinds.len() < reports, answer.protection);
            Ok(AnswerReading { is_answer, other_kinds, reader_digest: reader.sha256, signed_by, was_encrypted })
        })
    }

    /// The content of an answer as its reader gets it: decrypted, verified, unpacked and decoded.
    pub fn open_answer<'a>(
        &'a self,
        index: usize,
        destination: &'a Destination,
        fetched: SpoolFile,
        spool: &'a Spool,
    ) -> BoxFuture<'a, Result<OpenedAnswer, AnswerError>> {
        Box::pin(async move { opening::open(self.reader(index)?.0, destination, fetched, spool).await })
    }

    fn reader(&self, index: usize) -> Result<(&AnswerTerms, &LoadedReader), AnswerError> {
        let none = || AnswerError::Host("this host's bundle has no [answers]".to_owned());
        self.manifest.answers().get(index).zip(self.prepared.readers.get(index)).ok_or_else(none)
    }

    /// Returns true if the file is an answer.
    async fn run_reader(
        &self,
        index: usize,
        destination: &Destination,
        name: &str,
        report: &AnswerReport,
        output: ReaderOutput,
        timeout: Duration,
    ) -> Result<bool, AnswerError> {
        const CALL: &str = "read-answer";
        let (terms, reader) = self.reader(index)?;
        let (content, encoding) = (&report.content, report.encoding.clone().map_err(AnswerError::Unreadable)?);
        let identity =
            CallIdentity { partner: self.partner.as_str().into(), call: CALL, job: Uuid::nil(), attempt: Uuid::nil() };
        let (memory_bytes, usage) = (self.manifest.limits.memory_bytes(), Usage::new(CALL, destination.meter.clone()));
        let mut state = State::new(identity, time::OffsetDateTime::UNIX_EPOCH, memory_bytes, usage);
        let record = Arc::new(ReadingRecord::default());
        // The reader's messages are redacted, with two exceptions. Built-in readers name positions and elements but never
        // quote content, and the samples in a plugin test are not confidential.
        let is_redacted = terms.reader.builtin().is_none() && !destination.is_rehearsed();
        let meanings = Arc::clone(&reader.meanings);
        state.reading = Some(Reading::new(content.bytes(), meanings, output.clone(), Arc::clone(&record), is_redacted));
        state.input = Some(content.clone());
        let seconds = terms.read_seconds;
        let (world, name, options) =
            (Arc::clone(&reader.world), name.to_owned(), reader_settings(&terms.reader_options(encoding)));
        let called =
            run(self.store(state), Bounds { timeout, limit: "read_seconds", stop: None }, |mut store| async move {
                let outcome = world.read_answer(&mut store, &name, &options).await;
                (store, outcome)
            })
            .await;
        if let Some(why) = record.invalid() {
            return Err(AnswerError::Unreadable(why.to_owned()));
        }
        let why = match called {
            Ok((mut state, FileKind::Answer)) => {
                return report_unread(state.reading.take(), content, &output.findings).await.map(|()| true);
            }
            Ok((state, FileKind::Other)) if state.reading.as_ref().is_none_or(Reading::is_empty) => return Ok(false),
            Ok((_, FileKind::Other)) => {
                "the reader reported findings, and then that the file is not an answer; correct the reader".to_owned()
            }
            Err(CallError::Host { what, .. }) => return Err(AnswerError::Host(what)),
            Err(CallError::TimedOut { .. }) if record.waited() > timeout / 2 => {
                return Err(AnswerError::Host("the findings were stored too slowly for `read_seconds`".to_owned()));
            }
            Err(CallError::TimedOut { .. }) => format!(
                "the reader did not finish within {seconds} s; if answers are that large, raise read_seconds under [answers] in partner.toml"
            ),
            Err(CallError::Failed { text, .. }) => format!("the reader cannot read it: {text}"),
            Err(error) => format!("the reader failed: {error}"),
        };
        Err(AnswerError::Unreadable(why))
    }
}

fn is_part_of_a_workbook(file: &str) -> bool {
    ["[Content_Types].xml", "_rels/", "docProps/", "xl/"].iter().any(|start| file.starts_with(start))
}

/// Input that the reader has left unread counts as one unclear record.
async fn report_unread(
    reading: Option<Reading>,
    content: &SpoolFile,
    findings: &Sender<Vec<Finding>>,
) -> Result<(), AnswerError> {
    let coverage = reading.map_or_default(|reading| reading.coverage);
    let unread = coverage.first_unread(content).await.map_err(|error| AnswerError::Host(error.to_string()))?;
    let Some(at) = unread else { return Ok(()) };
    let reason = format!(
        "The reader stopped reading here, but the answer has {} bytes. Fix the reader, so that it reads to the end or \
         reports its trailer.",
        content.bytes()
    );
    let sent = findings.send(vec![Finding::unclear(format!("byte {at}"), Some(reason))]).await;
    sent.map_err(|_| AnswerError::Host("the findings are no longer recorded".to_owned()))
}
