//! Searches an answer's text for rows about which its reader has reported nothing. If the answer accepts every row that
//! it does not name, a refusal that the reader missed would otherwise count as an acceptance.

use waybill_plugin::AnswerError;
use waybill_rules::answers::Finding;
use waybill_rules::answers::identifiers::with_hyphens;
use waybill_rules::answers::mentions::{Mention, MentionSearch, ReportedWords};
use waybill_source::{RowLabel, RowSecret};
use waybill_spool::SpoolFile;
use waybill_store::answers::mentions::{self, MentionedWords};
use waybill_store::answers::reading::Reading;

use crate::error::RoundError;
use crate::visit::Visit;

const BLOCK_BYTES: usize = 128 << 10;

/// The content that a reader has read, and that is to be searched.
pub(crate) struct ReadText<'a> {
    pub fetched: SpoolFile,
    /// The indexes of the reports in an archive that are not answers.
    pub other_kinds: &'a [usize],
    /// The text into which the reader has converted a binary format.
    pub converted: Option<SpoolFile>,
}

/// Marks the rows that the text mentions without a result as undecided. If there are some, and the text was too long to
/// search completely, it returns a finding that says so, for the caller to store.
pub(crate) async fn note_unreported(
    visit: &Visit<'_>,
    reading: Reading,
    secret: &RowSecret,
    text: ReadText<'_>,
    reported: ReportedWords,
) -> Result<Option<Finding>, RoundError> {
    // A list of returns is often a bank statement, which rightly mentions the payments that were made.
    let is_searched = visit.rules.query.is_some() && !visit.rules.reads_returns && !reported.is_full();
    if !is_searched || !(visit.rules.accepts_by_silence || mentions::accepts_unnamed_rows(visit.pool, reading).await?) {
        return Ok(None);
    }
    let mut scan = Scan { search: MentionSearch::new(reported), searched_bytes: 0, all_bytes: 0 };
    match text.converted {
        Some(converted) => scan.add(&converted).await?,
        None => scan.add_reports(visit, text.fetched, text.other_kinds).await?,
    }
    let Scan { search, searched_bytes, all_bytes } = scan;
    let mut words = MentionedWords { searched_bytes, all_bytes, ..MentionedWords::default() };
    for Mention { word, is_certain } in search.finish() {
        for key in with_hyphens(&word).iter().chain([&word]) {
            words.keys.push(secret.key([key.as_str()]));
            words.labels.push(visit.rules.quotes_labels.then(|| RowLabel::Word(key).digest(secret)));
            words.words.push(word.clone());
            words.are_certain.push(is_certain);
        }
    }
    let undecided = if words.words.is_empty() { 0 } else { mentions::note(visit.pool, reading, &words).await? };
    let reason =
        "The answer mentions rows that the reader has not reported, and is too long to be searched for all of them.";
    let rest = || Finding::unclear(format!("byte {searched_bytes}"), Some(reason.to_owned()));
    Ok((undecided > 0 && searched_bytes < all_bytes).then(rest))
}

struct Scan {
    search: MentionSearch,
    searched_bytes: u64,
    all_bytes: u64,
}

impl Scan {
    async fn add_reports(&mut self, visit: &Visit<'_>, fetched: SpoolFile, skip: &[usize]) -> Result<(), RoundError> {
        let (served, mut position) = (visit.served, 0);
        let opened = served.bundle.open_answer(visit.reader, &served.destination, fetched, visit.spool).await;
        let Some(mut answer) = if_readable(opened)? else { return Ok(()) };
        while let Some(report) = if_readable(answer.next_report().await)?.flatten() {
            if !skip.contains(&position) {
                self.add(&report.content).await?;
            }
            position += 1;
        }
        Ok(())
    }

    async fn add(&mut self, content: &SpoolFile) -> Result<(), RoundError> {
        self.all_bytes += content.bytes();
        for offset in (0..content.bytes()).step_by(BLOCK_BYTES) {
            if self.search.is_full() {
                return Ok(());
            }
            let block = content.read_at(offset, BLOCK_BYTES).await?;
            self.search.add(&block);
            self.searched_bytes += block.len() as u64;
            // A small answer is in memory, so reading it never lets another task run.
            tokio::task::yield_now().await;
        }
        self.search.end_report();
        Ok(())
    }
}

/// Returns `None` for content that cannot be opened, which is then not searched. That can happen with an API's result:
/// the reader opens its pages one by one, but compressed pages may not open as a single file.
fn if_readable<T>(opened: Result<T, AnswerError>) -> Result<Option<T>, RoundError> {
    match opened {
        Ok(content) => Ok(Some(content)),
        Err(AnswerError::Unreadable(why)) => {
            tracing::info!(why, "an answer is not searched for rows that its reader has missed");
            Ok(None)
        }
        Err(AnswerError::Host(why)) => Err(RoundError::Reading(why)),
    }
}
