//! Passes an API's result to the reader page by page, and combines the findings into one answer.

use std::sync::Arc;

use tokio::sync::mpsc::{self, Sender};
use waybill_plugin::{AnswerError, AnswerReading, ReaderOutput};
use waybill_rules::answers::{Finding, Subject};
use waybill_spool::{SpoolError, SpoolFile};
use waybill_store::answers::reading::UnreadAnswer;

use crate::visit::Visit;

const BLOCK_BYTES: usize = 1 << 20;

/// Runs the reader on each page of an answer. A file from a folder has no pages, and is read whole.
pub(crate) async fn read(
    visit: &Visit<'_>,
    answer: &UnreadAnswer,
    file: SpoolFile,
    ReaderOutput { findings, text, words }: ReaderOutput,
) -> Result<AnswerReading, AnswerError> {
    let served = visit.served;
    let read = |file, findings| {
        let output = ReaderOutput { findings, text: text.clone(), words: Arc::clone(&words) };
        served.bundle.read_answer(visit.reader, &served.destination, &answer.name, file, visit.spool, output)
    };
    let (mut offset, mut first_counts, mut last) = (0, Vec::new(), None);
    for (length, number) in answer.page_bytes.iter().zip(1..) {
        let end = offset + length.unsigned_abs();
        let page = cut(visit, &file, offset, end).await.map_err(|error| AnswerError::Host(error.to_string()))?;
        offset = end;
        let (sender, receiver) = mpsc::channel(2);
        let (reading, ()) =
            tokio::join!(read(page, sender), pass_on(receiver, &findings, &mut first_counts, number == 1));
        let why = match reading {
            Ok(reading) if reading.is_answer && (answer.page_bytes.len() == 1 || reading.other_kinds.is_empty()) => {
                last = Some(reading);
                continue;
            }
            Ok(_) => {
                "the reader does not recognize it as an answer; correct [answers.options] in partner.toml".to_owned()
            }
            Err(AnswerError::Unreadable(why)) => why,
            Err(error) => return Err(error),
        };
        return Err(AnswerError::Unreadable(if answer.page_bytes.len() > 1 {
            format!("page {number}: {why}")
        } else {
            why
        }));
    }
    match last {
        Some(reading) => Ok(reading),
        None => read(file, findings).await,
    }
}

/// Forwards the findings of one page. An API may repeat the counts of the whole import on every page, so counts that
/// equal those of the first page are dropped. They would otherwise be added up.
async fn pass_on(
    mut from: mpsc::Receiver<Vec<Finding>>,
    to: &Sender<Vec<Finding>>,
    first_counts: &mut Vec<Finding>,
    is_first: bool,
) {
    while let Some(mut findings) = from.recv().await {
        if is_first {
            first_counts.extend(findings.iter().filter(|one| matches!(one.subject, Subject::Count(_))).cloned());
        } else {
            findings.retain(|one| !first_counts.contains(one));
        }
        if !findings.is_empty() && to.send(findings).await.is_err() {
            return;
        }
    }
}

/// Copies a range of bytes into a file of its own.
async fn cut(visit: &Visit<'_>, file: &SpoolFile, start: u64, end: u64) -> Result<SpoolFile, SpoolError> {
    let mut draft = visit.spool.create(u64::MAX)?;
    for offset in (start..end).step_by(BLOCK_BYTES) {
        let length = usize::try_from(end - offset).unwrap_or(BLOCK_BYTES).min(BLOCK_BYTES);
        draft.write(&file.read_at(offset, length).await?).await?;
    }
    draft.finish().await
}
