//! Has the readers try each stored answer in turn, and records the findings while they do.

use sha2::{Digest as _, Sha256};
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;
use waybill_plugin::{AnswerError, AnswerReading};
use waybill_rules::answers::{AnswerResult, Finding, ReaderChoice, Subject, TieBy};
use waybill_rules::policy::Upload;
use waybill_source::{RowLabel, RowSecret};
use waybill_spool::SpoolFile;
use waybill_store::answers::reading::{self, Reading, ReadingEnd, RecordedFinding, UnreadAnswer};
use waybill_store::rows::records;
use waybill_uploads::UploadError;

use crate::error::RoundError;
use crate::visit::Visit;
use crate::{other_kinds, pages};

/// How many findings one statement records.
const CHUNK_FINDINGS: usize = 4096;
/// A reader goes on while the findings of so many of its calls wait for the database.
const WAITING_CALLS: usize = 4;
/// Stands before the word that names a group, so that its digest is no row's. The words of findings have no such character.
const GROUP_MARK: &str = "\0";

/// Reads all answers that wait. One that fails for a reason of the host's does not keep the others waiting.
pub(crate) async fn read_stored(visit: &Visit<'_>, at_hand: Option<&(Uuid, SpoolFile)>) -> Result<(), RoundError> {
    let mut result = Ok(());
    for answer in reading::unread(visit.pool, visit.round, &visit.rules.digest).await? {
        result = result.and(read_one(visit, &answer, at_hand).await);
    }
    result
}

async fn read_one(
    visit: &Visit<'_>,
    answer: &UnreadAnswer,
    at_hand: Option<&(Uuid, SpoolFile)>,
) -> Result<(), RoundError> {
    let readers = visit.readers_of(&answer.name);
    let visit = readers.first().unwrap_or(visit);
    let Some(mut reading) = reading::begin(visit.pool, answer.id, visit.rules).await? else { return Ok(()) };
    let mut content = None;
    let end = match &answer.content {
        None => ReadingEnd::Unreadable {
            why: format!(
                "It has more than {} MiB, so it was not fetched. Raise most_mib under [answers] in partner.toml.",
                visit.most_bytes(&answer.name) >> 20
            ),
        },
        Some(upload) => match content_of(visit, upload, at_hand).await {
            Ok(file) => match try_readers(&readers, &mut reading, answer, content.insert(file)).await? {
                Some(end) => end,
                None => return Ok(()),
            },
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

async fn content_of(
    visit: &Visit<'_>,
    upload: &Upload,
    at_hand: Option<&(Uuid, SpoolFile)>,
) -> Result<SpoolFile, UploadError> {
    match at_hand {
        Some((id, file)) if *id == upload.id => Ok(file.clone()),
        _ => visit.uploads.fetch(visit.pool, upload, visit.spool).await,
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

/// `reading` is that of the first reader, and becomes that of the last one to try. Returns `None` if another host has read
/// the answer meanwhile.
async fn try_readers(
    readers: &[Visit<'_>],
    reading: &mut Reading,
    answer: &UnreadAnswer,
    file: &SpoolFile,
) -> Result<Option<ReadingEnd>, RoundError> {
    let (mut choice, mut last) = (ReaderChoice::among(readers.len()), None);
    while let Some(visit) = choice.next_reader().and_then(|next| readers.get(next)) {
        if last.is_some() {
            let Some(next) = reading::begin(visit.pool, answer.id, visit.rules).await? else { return Ok(None) };
            *reading = next;
        }
        let (end, has_findings) = read_file(visit, *reading, answer, file.clone()).await?;
        let is_answer = match &end {
            ReadingEnd::Read { is_answer, .. } => Ok(*is_answer),
            ReadingEnd::Unreadable { why } => Err(why.as_str()),
        };
        if choice.takes(&visit.rules.reader, is_answer, has_findings) {
            return Ok(Some(end));
        }
        last = Some((visit, end));
    }
    let Some((visit, other_kind)) = last else { return Ok(None) };
    let why = match choice.why_unreadable() {
        None => other_kinds::why_it_matters(visit, file.clone(), &row_secret(visit).await?, None).await?,
        why => why,
    };
    Ok(Some(why.map_or(other_kind, |why| ReadingEnd::Unreadable { why })))
}

/// Has one reader read the file. Also returns whether it has reported any finding.
async fn read_file(
    visit: &Visit<'_>,
    reading: Reading,
    answer: &UnreadAnswer,
    file: SpoolFile,
) -> Result<(ReadingEnd, bool), RoundError> {
    let pattern = &visit.rules.name;
    let named = pattern.quote_in(&answer.name).zip(pattern.quotes());
    let mut recorder = Recorder { visit, reading, secret: row_secret(visit).await?, named, next_number: 0 };
    let (sender, receiver) = mpsc::channel(WAITING_CALLS);
    let (read, recorded) =
        tokio::join!(Box::pin(pages::read(visit, answer, file.clone(), sender)), recorder.record_all(receiver));
    recorded?;
    let has_findings = recorder.next_number > 0;
    match read {
        Ok(AnswerReading { is_answer, other_kinds: others, reader_digest, signed_by, was_encrypted }) => {
            if is_answer
                && !others.is_empty()
                && let Some(why) = other_kinds::why_it_matters(visit, file, &recorder.secret, Some(&others)).await?
            {
                return Ok((ReadingEnd::Unreadable { why }, true));
            }
            // Where only refusals or returns are expected, an answer that is about no delivery is normal.
            if is_answer
                && !has_findings
                && (named.is_some() || !(visit.rules.accepts_by_silence || visit.rules.reads_returns))
            {
                recorder.record(vec![without_statements(visit)]).await?;
            }
            Ok((ReadingEnd::Read { is_answer, reader_digest, signed_by, was_encrypted }, has_findings))
        }
        Err(AnswerError::Unreadable(why)) => Ok((ReadingEnd::Unreadable { why }, has_findings)),
        Err(AnswerError::Host(why)) => Err(RoundError::Reading(why)),
    }
}

/// What an answer without any statement says of the delivery that its name quotes.
fn without_statements(visit: &Visit<'_>) -> Finding {
    let result = if visit.rules.accepts_unnamed_rows { AnswerResult::Accepted } else { AnswerResult::Received };
    Finding { delivery: None, subject: Subject::File, code: String::new(), result, is_notice: false, reason: None }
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
        let mut waiting = Vec::new();
        while receiver.recv_many(&mut waiting, WAITING_CALLS).await > 0 {
            let mut gathered = Vec::new();
            for mut findings in waiting.drain(..) {
                if findings.is_empty() {
                    self.record(std::mem::take(&mut gathered)).await?;
                    reading::end_report(self.visit.pool, self.reading).await?;
                }
                gathered.append(&mut findings);
            }
            self.record(gathered).await?;
        }
        Ok(())
    }

    async fn record(&mut self, findings: Vec<Finding>) -> Result<(), RoundError> {
        let mut findings = findings.into_iter();
        while findings.len() > 0 {
            let chunk: Vec<_> = findings.by_ref().take(CHUNK_FINDINGS).map(|finding| self.convert(finding)).collect();
            // The reader computes in this task, and would hold up the statement.
            let (pool, reading) = (self.visit.pool.clone(), self.reading);
            let adding = tokio::spawn(async move { reading::add_findings(&pool, reading, &chunk).await });
            if !AbortOnDropHandle::new(adding).await.map_err(|error| RoundError::Reading(error.to_string()))?? {
                return Err(RoundError::Reading("another host has begun to read it".to_owned()));
            }
        }
        Ok(())
    }

    fn convert(&mut self, finding: Finding) -> RecordedFinding {
        let Finding { delivery, subject, code, result, is_notice, reason } = finding;
        let counted = match subject {
            // Where the builder joins or splits rows, the partner rightly counts another number than the file had.
            Subject::Total(rows) | Subject::Count(rows) if !self.visit.served.bundle.manifest.merges_rows() => {
                Some(rows)
            }
            Subject::Count(rows) if result != AnswerResult::Accepted => Some(rows),
            _ => None,
        };
        let labeled = |label: RowLabel<'_>| Some(label.digest(&self.secret));
        let by_label = self.visit.rules.quotes_labels;
        let (subject, digest, words) = match subject {
            Subject::Count(_) => ("count", None, None),
            Subject::Total(_) => ("total", None, None),
            Subject::File => ("file", None, None),
            Subject::Row(words) if by_label => ("row", labeled(RowLabel::Word(&words.join(" "))), Some(words)),
            Subject::Group(word) if by_label => ("group", labeled(RowLabel::Word(&word)), Some(vec![word])),
            Subject::Row(words) => ("row", Some(self.secret.key(words.iter().map(String::as_str))), Some(words)),
            Subject::Line(line) => ("line", labeled(RowLabel::Line(line)), Some(vec![format!("line {line}")])),
            Subject::Position { row, of } => {
                ("line", labeled(RowLabel::Position { row, of }), Some(vec![format!("row {row} of {of}")]))
            }
            Subject::Group(word) => ("group", Some(self.secret.key([GROUP_MARK, word.as_str()])), Some(vec![word])),
        };
        let named = self.named.filter(|_| delivery.is_none());
        // Nobody needs the key of a row that is simply accepted, which may be personal data.
        let is_shown = is_notice || result != AnswerResult::Accepted;
        self.next_number += 1;
        RecordedFinding {
            number: self.next_number,
            quote: delivery.or(named.map(|(word, _)| word.to_owned())),
            quoted_as: named.map(|(_, kind)| kind.code().to_owned()),
            subject: subject.to_owned(),
            digest,
            words: words.filter(|_| is_shown),
            counted: counted.map(u64::cast_signed),
            result: result.code().to_owned(),
            code,
            reason,
            is_notice,
        }
    }
}
