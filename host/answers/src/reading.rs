//! Has the reader read each stored answer, and records the findings while it does.

use sha2::{Digest as _, Sha256};
use tokio::sync::mpsc;
use waybill_plugin::{AnswerError, AnswerReading};
use waybill_rules::answers::{AnswerResult, Finding, Subject, TieBy};
use waybill_source::RowSecret;
use waybill_spool::SpoolFile;
use waybill_store::answers::reading::{self, Reading, ReadingEnd, RecordedFinding, UnreadAnswer};
use waybill_store::rows::records;
use waybill_uploads::UploadError;

use crate::error::RoundError;
use crate::other_kinds;
use crate::visit::Visit;

/// How many findings one statement records.
const CHUNK_FINDINGS: usize = 2048;
/// Stands before the word that names a group, so that its digest is no row's. The words of findings have no such character.
const GROUP_MARK: &str = "\0";

/// Reads all answers that wait. One that fails for a reason of the host's does not keep the others waiting.
pub(crate) async fn read_stored(visit: &Visit<'_>) -> Result<(), RoundError> {
    let mut result = Ok(());
    for answer in reading::unread(visit.pool, visit.round, &visit.rules.digest).await? {
        result = result.and(read_one(visit, &answer).await);
    }
    result
}

async fn read_one(visit: &Visit<'_>, answer: &UnreadAnswer) -> Result<(), RoundError> {
    let Some(reading) = reading::begin(visit.pool, answer.id, visit.rules).await? else { return Ok(()) };
    let mut content = None;
    let end = match &answer.content {
        None => ReadingEnd::Unreadable {
            why: format!(
                "It has more than {} MiB, so it was not fetched. Raise most_mib under [answers] in partner.toml.",
                visit.rules.most_bytes >> 20
            ),
        },
        Some(upload) => match visit.uploads.fetch(visit.pool, upload, visit.spool).await {
            Ok(file) => read_file(visit, reading, &answer.name, content.insert(file).clone()).await?,
            Err(UploadError::Lost) => ReadingEnd::Unreadable {
                why: "Our copy is missing or damaged. Ask the partner to write the answer again.".to_owned(),
            },
            Err(error) => return Err(error.into()),
        },
    };
    if reading::finish(visit.pool, reading, &end).await? {
        let (destination, name, answer) = (visit.round.destination, &answer.name, answer.id);
        match &end {
            ReadingEnd::Read { .. } => tracing::info!(%destination, %answer, name, "an answer was read"),
            ReadingEnd::Unreadable { why } => {
                tracing::warn!(%destination, %answer, name, why, "an answer is unreadable");
            }
        }
    }
    match (end, content) {
        (ReadingEnd::Read { .. }, Some(whole)) => retire_beginnings(visit, answer, &whole).await,
        _ => Ok(()),
    }
}

/// Dismisses the copies that were fetched while the partner was still writing this answer.
async fn retire_beginnings(visit: &Visit<'_>, answer: &UnreadAnswer, whole: &SpoolFile) -> Result<(), RoundError> {
    const BLOCK_BYTES: usize = 1 << 20;
    for shorter in reading::shorter_answers(visit.pool, answer.id).await? {
        let (mut beginning, length) = (Sha256::new(), usize::try_from(shorter.bytes).unwrap_or_default());
        for offset in (0..length).step_by(BLOCK_BYTES) {
            beginning.update(whole.read_at(offset as u64, BLOCK_BYTES.min(length - offset)).await?);
        }
        if beginning.finalize().as_slice() == shorter.sha256 {
            reading::retire_incomplete(visit.pool, shorter.id, answer.id).await?;
        }
    }
    Ok(())
}

async fn read_file(visit: &Visit<'_>, reading: Reading, name: &str, file: SpoolFile) -> Result<ReadingEnd, RoundError> {
    let pattern = &visit.rules.name;
    let named = pattern.quote_in(name).zip(pattern.quotes());
    let mut recorder = Recorder { visit, reading, secret: row_secret(visit).await?, named, next_number: 0 };
    let (sender, receiver) = mpsc::channel(2);
    let served = visit.served;
    let (read, recorded) = tokio::join!(
        served.bundle.read_answer(&served.destination, name, file.clone(), visit.spool, sender),
        recorder.record_all(receiver)
    );
    recorded?;
    match read {
        Ok(AnswerReading { is_answer, reader_digest, signed_by, was_encrypted }) => {
            if !is_answer && let Some(why) = other_kinds::why_it_matters(visit, file, &recorder.secret).await? {
                return Ok(ReadingEnd::Unreadable { why });
            }
            if is_answer && recorder.next_number == 0 {
                recorder.record(vec![without_statements(visit)]).await?;
            }
            Ok(ReadingEnd::Read { is_answer, reader_digest, signed_by, was_encrypted })
        }
        Err(AnswerError::Unreadable(why)) => Ok(ReadingEnd::Unreadable { why }),
        Err(AnswerError::Host(why)) => Err(RoundError::Reading(why)),
    }
}

/// What an answer without any statement says of the delivery that its name quotes.
fn without_statements(visit: &Visit<'_>) -> Finding {
    let result = if visit.rules.accepts_unnamed_rows { AnswerResult::Accepted } else { AnswerResult::Received };
    Finding { delivery: None, subject: Subject::File, code: String::new(), result, reason: None }
}

/// Returns the secret of the record of rows that the partner quotes. Without a `row_key`, the digests only tell rows
/// apart, and the destination's id serves.
async fn row_secret(visit: &Visit<'_>) -> Result<RowSecret, RoundError> {
    let destination = &visit.served.destination;
    let all = records::of_tenant(visit.pool, destination.tenant, Some(destination.id)).await?;
    let record = all.iter().find(|record| !record.is_retired && Some(&record.query) == visit.rules.query.as_ref());
    let mut secret = [0; 32];
    secret.iter_mut().zip(destination.id.as_bytes()).for_each(|(byte, of_id)| *byte = *of_id);
    Ok(RowSecret::new(record.map_or(&secret, |record| &record.secret.0)))
}

struct Recorder<'a> {
    visit: &'a Visit<'a>,
    reading: Reading,
    secret: RowSecret,
    /// What the answer's name quotes.
    named: Option<(&'a str, TieBy)>,
    next_number: i32,
}

impl Recorder<'_> {
    /// Records until the reader has ended. After a failure the channel is closed, which ends the reader.
    async fn record_all(&mut self, mut receiver: mpsc::Receiver<Vec<Finding>>) -> Result<(), RoundError> {
        while let Some(findings) = receiver.recv().await {
            self.record(findings).await?;
        }
        Ok(())
    }

    async fn record(&mut self, findings: Vec<Finding>) -> Result<(), RoundError> {
        let recorded: Vec<_> = findings.into_iter().map(|finding| self.convert(finding)).collect();
        for chunk in recorded.chunks(CHUNK_FINDINGS) {
            if !reading::add_findings(self.visit.pool, self.reading, chunk).await? {
                return Err(RoundError::Reading("another host has begun to read it".to_owned()));
            }
        }
        Ok(())
    }

    fn convert(&mut self, finding: Finding) -> RecordedFinding {
        let Finding { delivery, subject, code, result, reason } = finding;
        let counted = match subject {
            // Where the builder joins or splits rows, the partner rightly counts another number than the file had.
            Subject::Total(rows) | Subject::Count(rows) if !self.visit.served.bundle.manifest.merges_rows() => {
                Some(rows)
            }
            Subject::Count(rows) if result != AnswerResult::Accepted => Some(rows),
            _ => None,
        };
        let (subject, digest, words) = match subject {
            Subject::Count(_) => ("count", None, None),
            Subject::Total(_) => ("total", None, None),
            Subject::File => ("file", None, None),
            Subject::Row(words) => ("row", Some(self.secret.key(words.iter().map(String::as_str))), Some(words)),
            Subject::Group(word) => ("group", Some(self.secret.key([GROUP_MARK, word.as_str()])), Some(vec![word])),
        };
        let named = self.named.filter(|_| delivery.is_none());
        // Nobody needs the key of an accepted row, which may be personal data.
        let is_shown = result != AnswerResult::Accepted;
        self.next_number += 1;
        RecordedFinding {
            number: self.next_number,
            quote: delivery.or(named.map(|(word, _)| word.to_owned())),
            quoted_as: named.map(|(_, kind)| kind),
            subject,
            digest,
            words: words.filter(|_| is_shown),
            counted,
            result,
            code,
            reason: reason.filter(|_| is_shown),
        }
    }
}
