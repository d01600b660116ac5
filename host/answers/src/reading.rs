//! The second step of a round (one poll of a destination): runs the reader plugins on each stored answer, and stores
//! their findings while they read. A finding is one thing that a reader reports, such as "row 7 is refused".

use std::sync::Arc;
use std::time::Duration;

use sha2::{Digest as _, Sha256};
use tokio::sync::mpsc;
use tokio::time::Instant;
use uuid::Uuid;
use waybill_plugin::{AnswerError, AnswerReading, ConvertedText, ReaderOutput};
use waybill_rules::answers::{AnswerResult, Finding, ReaderChoice, Subject};
use waybill_rules::ids::TenantId;
use waybill_rules::policy::Upload;
use waybill_source::RowSecret;
use waybill_spool::SpoolFile;
use waybill_store::answers::reading::{self, Reading, ReadingEnd, UnreadAnswer};
use waybill_store::answers::{fetching, verdicts};
use waybill_store::rows::ledgers;
use waybill_uploads::UploadError;

use crate::error::RoundError;
use crate::mentions::{self, ReadText};
use crate::recorder::{Recorder, WAITING_CALLS};
use crate::round_session::LONGEST_ROUND;
use crate::visit::Visit;
use crate::{other_kinds, pages, rivals};

/// It is a problem if other destinations have not read their copies of an answer after this time.
const OTHERS_READ_WITHIN: Duration = Duration::from_mins(15);

/// Reads all unread answers. If the host fails on one, the others are still read, and the first error is returned.
/// `last_download` is an upload that is still in the spool, and so need not be loaded again.
pub(crate) async fn read_stored(
    visit: &Visit<'_>,
    last_download: Option<&(Uuid, SpoolFile)>,
) -> Result<(), RoundError> {
    verdicts::judge_pending(visit.pool).await?;
    let (mut result, began) = (Ok(()), Instant::now());
    for answer in reading::unread(visit.pool, visit.round, &visit.rules.digest).await? {
        if let Some(waited) = answer.waiting_for {
            if !reading::conclude(visit.pool, answer.id).await? && waited > OTHERS_READ_WITHIN {
                result = result.and(Err(RoundError::AwaitsOthers(answer.name)));
            }
        } else if !answer.is_rereading {
            result = result.and(read_one(visit, &answer, last_download).await);
        } else if visit.round.only_reads {
            break;
        } else if began.elapsed() < LONGEST_ROUND {
            result = result.and(read_again(visit, &answer).await);
        } else {
            fetching::schedule_next_round(visit.pool, visit.round, Duration::ZERO).await?;
            break;
        }
    }
    result
}

/// Reads a stored answer again after its reader was changed. If the answer cannot be opened any more, for example after
/// a change of keys, that is not the reader's failure, and the first reading remains valid.
async fn read_again(visit: &Visit<'_>, answer: &UnreadAnswer) -> Result<(), RoundError> {
    if let Some(upload) = &answer.content {
        match content_of(visit, upload, None).await {
            Ok(file) if can_open(visit, answer, &file).await? => {
                return read_one(visit, answer, Some(&(upload.id, file))).await;
            }
            Ok(_) | Err(UploadError::Lost) => {}
            Err(error) => return Err(error.into()),
        }
    }
    tracing::info!(answer = %answer.id, "a stored answer can no longer be opened, so its earlier result still applies");
    Ok(reading::discard_rereading(visit.pool, answer.id).await?)
}

async fn can_open(visit: &Visit<'_>, answer: &UnreadAnswer, file: &SpoolFile) -> Result<bool, RoundError> {
    for Visit { served, reader, spool, .. } in visit.readers_of(&answer.name) {
        let opening = async {
            served.bundle.open_answer(reader, &served.destination, file.clone(), spool).await?.next_report().await
        };
        match opening.await {
            Ok(_) => return Ok(true),
            Err(AnswerError::Unreadable(_)) => {}
            Err(AnswerError::Host(why)) => return Err(RoundError::Reading(why)),
        }
    }
    Ok(false)
}

async fn read_one(
    visit: &Visit<'_>,
    answer: &UnreadAnswer,
    last_download: Option<&(Uuid, SpoolFile)>,
) -> Result<(), RoundError> {
    let absent_rivals = &rivals::absent(visit.pool, visit.round, answer, &visit.path_of(&answer.name)).await?;
    let visit = &Visit { absent_rivals, ..*visit };
    let readers = visit.readers_of(&answer.name);
    let visit = readers.first().unwrap_or(visit);
    let Some(mut reading) = reading::begin(visit.pool, answer.id, visit.rules).await? else { return Ok(()) };
    let mut content = None;
    let end = match &answer.content {
        None => ReadingEnd::Unreadable {
            why: format!(
                "The answer is larger than {} MiB, so it was not fetched. Raise most_mib under [answers] in \
                 partner.toml.",
                visit.most_bytes(&answer.name) >> 20
            ),
        },
        Some(upload) => match content_of(visit, upload, last_download).await {
            Ok(file) => match try_readers(&readers, &mut reading, answer, content.insert(file)).await? {
                Some(end) => end,
                None => return Ok(()),
            },
            Err(UploadError::Lost) => ReadingEnd::Unreadable {
                why: "The stored copy is missing or damaged. Ask the partner to send the answer again.".to_owned(),
            },
            Err(error) => return Err(error.into()),
        },
    };
    let absent: Vec<_> = absent_rivals.iter().map(|rival| rival.destination).collect();
    if reading::finish(visit.pool, reading, &end, &absent).await? {
        // Log only the id. An answer's name may contain the value that identifies a piece, which is content.
        let (destination, answer) = (visit.round.destination, answer.id);
        match &end {
            ReadingEnd::Read { .. } => tracing::info!(%destination, %answer, "an answer was read"),
            ReadingEnd::Unreadable { why } => {
                tracing::warn!(%destination, %answer, why, "an answer is unreadable");
            }
            ReadingEnd::Unrecognized { why } => {
                tracing::info!(%destination, %answer, why, "a file in a shared folder is unreadable here");
            }
        }
    }
    match (end, content) {
        (ReadingEnd::Read { .. }, Some(whole)) => dismiss_truncated_copies(visit, answer, &whole).await,
        _ => Ok(()),
    }
}

async fn content_of(
    visit: &Visit<'_>,
    upload: &Upload,
    last_download: Option<&(Uuid, SpoolFile)>,
) -> Result<SpoolFile, UploadError> {
    match last_download {
        Some((id, file)) if *id == upload.id => Ok(file.clone()),
        _ => visit.uploads.fetch(visit.pool, upload, visit.spool).await,
    }
}

/// Dismisses the truncated copies that were fetched while the partner was still writing this answer.
async fn dismiss_truncated_copies(
    visit: &Visit<'_>,
    answer: &UnreadAnswer,
    whole: &SpoolFile,
) -> Result<(), RoundError> {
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

/// Tries the readers in order until the result of one is taken. Returns `None` if another host has read the answer
/// meanwhile.
///
/// Each reader needs a reading of its own. The caller passes the first reader's in `reading`, and gets back that of the
/// last reader that was tried.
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
            ReadingEnd::Unreadable { why } | ReadingEnd::Unrecognized { why } => Err(why.as_str()),
        };
        if choice.takes(&visit.rules.reader, is_answer, has_findings) {
            return Ok(Some(end));
        }
        last = Some((visit, end));
    }
    let Some((visit, other_kind)) = last else { return Ok(None) };
    let secret = row_secret(visit).await?;
    let mention = other_kinds::why_it_needs_attention(visit, file.clone(), &secret, None);
    Ok(Some(match choice.why_unreadable() {
        None => mention.await?.map_or(other_kind, |why| ReadingEnd::Unreadable { why }),
        Some(why) if !answer.is_shared => ReadingEnd::Unreadable { why },
        // A file that this destination cannot even open may be encrypted for another one.
        Some(why) => {
            let may_be_ours = can_open(visit, answer, file).await? && mention.await?.is_some();
            if may_be_ours { ReadingEnd::Unreadable { why } } else { ReadingEnd::Unrecognized { why } }
        }
    }))
}

/// Runs one reader on the file. Also returns whether it reported any finding.
async fn read_file(
    visit: &Visit<'_>,
    reading: Reading,
    answer: &UnreadAnswer,
    file: SpoolFile,
) -> Result<(ReadingEnd, bool), RoundError> {
    let mut recorder = Recorder::new(visit, reading, row_secret(visit).await?, answer);
    let (sender, receiver) = mpsc::channel(WAITING_CALLS);
    let text = ConvertedText::new(visit.spool.create(visit.rules.most_bytes)?);
    let output = ReaderOutput { findings: sender, text: text.clone(), words: Arc::default() };
    let words = Arc::clone(&output.words);
    let (read, recorded) =
        tokio::join!(Box::pin(pages::read(visit, answer, file.clone(), output)), recorder.record_all(receiver));
    recorded?;
    // A reader that ran out of time may have left its text half written.
    let converted = text.finish().await.or_else(|error| if read.is_ok() { Err(error) } else { Ok(None) })?;
    if let Some(converted) = converted.as_ref().filter(|_| text.may_be_stored()) {
        let upload = Uuid::new_v4();
        Box::pin(visit.uploads.store(visit.pool, upload, converted)).await?;
        reading::keep_text(visit.pool, reading, upload).await?;
    }
    let has_findings = recorder.has_findings;
    match read {
        Ok(AnswerReading { is_answer, other_kinds: others, reader_digest, signed_by, was_encrypted }) => {
            if is_answer
                && !others.is_empty()
                && let Some(why) =
                    other_kinds::why_it_needs_attention(visit, file.clone(), &recorder.secret, Some(&others)).await?
            {
                return Ok((ReadingEnd::Unreadable { why }, true));
            }
            if let Some(converted) = converted.as_ref().filter(|_| !is_answer)
                && let Some(why) = other_kinds::search(visit, None, converted, &recorder.secret, false).await?
            {
                return Ok((ReadingEnd::Unreadable { why }, false));
            }
            // An answer without findings gets an implied one, so that it is matched or needs attention. The
            // exception is a reader that expects only refusals or returns, where an answer about no delivery is normal.
            if is_answer
                && !has_findings
                && (recorder.named.is_some() || !(visit.rules.accepts_by_silence || visit.rules.reads_returns))
            {
                recorder.record(vec![implied_finding(visit)]).await?;
            }
            if is_answer {
                let text = ReadText { fetched: file, other_kinds: &others, converted };
                let reported = std::mem::take(&mut *words.lock().await);
                let rest =
                    Box::pin(mentions::note_unreported(visit, reading, &recorder.secret, text, reported)).await?;
                recorder.record(Vec::from_iter(rest)).await?;
            }
            Ok((ReadingEnd::Read { is_answer, reader_digest, signed_by, was_encrypted }, has_findings))
        }
        Err(AnswerError::Unreadable(why)) => Ok((ReadingEnd::Unreadable { why }, has_findings)),
        Err(AnswerError::Host(why)) => Err(RoundError::Reading(why)),
    }
}

/// The finding that an empty answer implies for the delivery that its file name identifies.
fn implied_finding(visit: &Visit<'_>) -> Finding {
    let result = if visit.rules.accepts_unnamed_rows { AnswerResult::Accepted } else { AnswerResult::Received };
    Finding::implied(None, Subject::File, result)
}

/// Returns the secret with which row keys are hashed, from the ledger of the query whose rows the partner quotes.
/// Without a `row_key` there is no ledger. The digests then only have to tell rows apart, so the destination's id
/// serves as the secret.
async fn row_secret(visit: &Visit<'_>) -> Result<RowSecret, RoundError> {
    let destination = &visit.served.destination;
    let all = ledgers::of_tenant(visit.pool, TenantId(destination.tenant), Some(destination.id)).await?;
    let ledger = all.iter().find(|ledger| !ledger.is_retired && Some(&ledger.query) == visit.rules.query.as_ref());
    let mut secret = [0; 32];
    secret.iter_mut().zip(destination.id.as_bytes()).for_each(|(byte, of_id)| *byte = *of_id);
    Ok(RowSecret::new(ledger.map_or(&secret, |ledger| &ledger.secret.0)))
}
