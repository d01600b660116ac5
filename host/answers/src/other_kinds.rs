//! Searches a file that the reader does not regard as an answer for our identifiers. If such a file mentions one of our
//! deliveries or rows, it may be a refusal or a return in an unsupported format, so it needs attention.

use std::collections::BTreeSet;

use waybill_plugin::AnswerError;
use waybill_rules::answers::MOST_WORD_BYTES;
use waybill_rules::answers::identifiers::is_distinctive;
use waybill_source::RowSecret;
use waybill_spool::SpoolFile;
use waybill_store::answers::reading;

use crate::error::RoundError;
use crate::visit::Visit;

const BLOCK_BYTES: usize = 128 << 10;
/// The characters that separate values in XML, X12, EDIFACT, JSON and tables.
const SEPARATORS: &str = "<>*~|,;:+'\"";

/// Returns why the file needs attention, if it does. With `only`, just the reports of an archive with those indexes are
/// searched.
pub(crate) async fn why_it_needs_attention(
    visit: &Visit<'_>,
    fetched: SpoolFile,
    secret: &RowSecret,
    only: Option<&[usize]>,
) -> Result<Option<String>, RoundError> {
    let failed = |error: AnswerError| RoundError::Reading(error.to_string());
    let opened = visit.served.bundle.open_answer(visit.reader, &visit.served.destination, fetched, visit.spool).await;
    let (mut answer, mut position) = (opened.map_err(failed)?, 0);
    while let Some(report) = answer.next_report().await.map_err(failed)? {
        if only.is_none_or(|only| only.contains(&position))
            && let Some(why) = search(visit, report.name, &report.content, secret, only.is_some()).await?
        {
            return Ok(Some(why));
        }
        position += 1;
    }
    Ok(None)
}

/// Searches one report, or the text into which a reader has converted the file, and returns why it needs attention.
/// `is_among_answers` means that other reports of the same archive are answers.
pub(crate) async fn search(
    visit: &Visit<'_>,
    name: Option<String>,
    content: &SpoolFile,
    secret: &RowSecret,
    is_among_answers: bool,
) -> Result<Option<String>, RoundError> {
    let it = name.map_or_else(|| "it".to_owned(), |name| format!("its file {name:?}"));
    if is_among_answers && visit.served.destination.answer_rules().len() > 1 {
        return Ok(Some(format!(
            "{it} may need a different reader than the other files, but an archive can have only one reader; ask the \
             partner for a separate archive for each kind of answer"
        )));
    }
    for offset in (0..content.bytes()).step_by(BLOCK_BYTES) {
        // Blocks overlap, so that each word is whole in one of them.
        let words = words_in(&String::from_utf8_lossy(&content.read_at(offset, BLOCK_BYTES + MOST_WORD_BYTES).await?));
        let rows: Vec<_> = words.iter().map(|word| secret.key([word.as_str()])).collect();
        if let Some(key) = reading::delivery_with_identifier(visit.pool, visit.round, &words, &rows).await? {
            return Ok(Some(format!(
                "{it} mentions the delivery “{key}” or one of its rows, in a kind of message that the reader does not \
                 support; check whether it refuses or returns something, and if such files never do, leave them out \
                 of `name` under [answers] in partner.toml"
            )));
        }
    }
    Ok(None)
}

fn words_in(text: &str) -> Vec<String> {
    let between = |marks: &'static str| text.split(move |one: char| one.is_control() || marks.contains(one));
    // A key may contain a character that is a separator only in another format. So the text is also split by each
    // format's own separators.
    let values = [SEPARATORS, "<>", "\"", "'", "*~", ",", ";", "|"].into_iter().flat_map(between);
    let words = values.flat_map(|value| value.split([' ', '/']).chain([value.trim()]));
    words.filter(|word| is_distinctive(word)).collect::<BTreeSet<_>>().into_iter().map(str::to_owned).collect()
}
