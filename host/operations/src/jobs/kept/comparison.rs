//! Compares a file's total with those of the last deliveries, so that an approver notices an unusual one.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use waybill_rules::job::model::Job;
use waybill_store::rows::of_job::AmountSum;
use waybill_store::statements::{self, DeliveryTotals, Figures, FileComparison};
use waybill_store::{Pool, StoreError};

use crate::explain::Family;
use crate::text::row_words::{money, sums_and_rows};
use crate::text::words::{bounded, counted, grouped, quoted};

const MOST_EARLIER: u16 = 5;

/// A job's file or set, beside the last five that its destination has got.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Comparison {
    /// Such as `174,689.23 EUR in 89 rows`. Null for a finished file.
    pub total: Option<String>,
    /// How it compares, in sentences.
    pub sentences: Vec<String>,
    /// Those of the sentences that say why it is unusual.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// Its rows or a sum are over twice the largest, or under half the smallest, of the earlier ones. A new currency and a second copy count too.
    pub is_unusual: bool,
    #[serde(flatten)]
    pub files: FileComparison,
}

impl Comparison {
    pub(in crate::jobs) async fn read(pool: &Pool, job: &Job) -> Result<Self, StoreError> {
        let files = statements::compare_with_last(pool, job.id, MOST_EARLIER).await?;
        let earlier: Vec<_> = files.earlier.iter().map(|one: &DeliveryTotals| &one.figures).collect();
        let (mut sentences, mut warnings) = compared(&files.own.figures, &earlier);
        if let Some(warning) = warning(pool, job).await? {
            // A second copy is as large as the first file. That would look reassuring, so only the warnings are shown.
            sentences.retain(|_| !warnings.is_empty());
            sentences.insert(0, warning.clone());
            warnings.insert(0, warning);
        }
        let total = sums_and_rows(files.own.figures.rows, &files.own.figures.sums);
        Ok(Self { total, sentences, is_unusual: !warnings.is_empty(), warnings, files })
    }
}

/// Says so if the partner has this content already or may have it, or if a rule has found the file too small.
async fn warning(pool: &Pool, job: &Job) -> Result<Option<String>, StoreError> {
    let conditions = waybill_store::job_conditions(pool, job.id).await?;
    Ok(if let Some(first) = &conditions.resends {
        Some(format!(
            "This is a second copy. The partner already received the same file in the delivery “{}”.",
            quoted(&first.delivery_key, 200)
        ))
    } else if let Some(why) = conditions.kept.as_ref().and_then(|kept| kept.waits_because.clone()) {
        Some(why)
    } else if let Some(refusal) = conditions.refusal() {
        // A file that was rebuilt has its comparison with the refused one among the reasons for its wait.
        Some(format!("{} The content has not changed since.", refusal.sentence("this file before")))
    } else if job.replaces.is_some() && Family::read(pool, job).await?.arrivals().any(|other| other.id != job.id) {
        Some("This may be a second copy. An earlier file of this delivery may have reached the partner.".to_owned())
    } else {
        None
    })
}

/// A figure as it is compared, and as it is shown. Only the shown one is exact.
type Figure = (f64, String);

/// All sentences, and those about an unusual figure.
fn compared(own: &Figures, earlier: &[&Figures]) -> (Vec<String>, Vec<String>) {
    let count = |rows: u64| Some((f64::from(u32::try_from(rows).ok()?), grouped(rows)));
    let amount = |sum: &AmountSum| Some((sum.sent.parse().ok()?, money(&sum.sent, &bounded(&sum.currency, 20))));
    let before: Vec<_> = earlier.iter().filter_map(|one| count(one.rows?)).collect();
    let mut found = Vec::from_iter(own.rows.and_then(count).and_then(|rows| beside("number of rows", &rows, &before)));
    let with_sums = || earlier.iter().flat_map(|one| &one.sums);
    for sum in &own.sums {
        let same = with_sums().filter(|other| (&other.query, &other.currency) == (&sum.query, &sum.currency));
        let before: Vec<_> = same.filter_map(amount).collect();
        if before.is_empty() && !sum.currency.is_empty() && with_sums().any(|other| other.query == sum.query) {
            found.push((format!("None of the last files had an amount in {}.", bounded(&sum.currency, 20)), true));
        }
        found.extend(amount(sum).and_then(|sum| beside("sum", &sum, &before)));
    }
    let warnings = found.iter().filter(|(_, is_unusual)| *is_unusual).map(|(sentence, _)| sentence.clone()).collect();
    (found.into_iter().map(|(sentence, _)| sentence).collect(), warnings)
}

/// A sentence, and whether the figure is unusual. `None` without an earlier figure.
fn beside(what: &str, (own, _): &Figure, earlier: &[Figure]) -> Option<(String, bool)> {
    let by_size = |one: &&Figure, other: &&Figure| one.0.total_cmp(&other.0);
    let ((least, least_shown), (most, most_shown)) = (earlier.iter().min_by(by_size)?, earlier.iter().max_by(by_size)?);
    let (how, is_unusual) = if own > most {
        if *most > 0.0 && *own > most * 2.0 { ("over twice that of", true) } else { ("higher than in", false) }
    } else if own < least {
        if *least > 0.0 && *own < least / 2.0 { ("under half that of", true) } else { ("lower than in", false) }
    } else {
        ("in line with", false)
    };
    let files = match earlier.len() {
        1 => "the last file".to_owned(),
        files => format!("the last {}", counted(files as u64, "file")),
    };
    let range = if least < most { format!("{least_shown} to {most_shown}") } else { most_shown.clone() };
    Some((format!("The {what} is {how} {files} ({range})."), is_unusual))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(rows: u64, sent: &str, currency: &str) -> Figures {
        let (query, currency, sent) = ("payments".to_owned(), currency.to_owned(), sent.to_owned());
        let sum = AmountSum { query, currency, rows, sent, accepted: None, refused: None };
        Figures { rows: Some(rows), sums: vec![sum], ..Figures::default() }
    }

    #[test]
    fn a_file_is_unusual_far_outside_the_last_ones_or_in_a_new_currency() {
        let earlier = [&file(80, "1000.50", "EUR"), &file(95, "1200", "EUR")];
        for (own, words, is_unusual) in [
            (file(89, "1100", "EUR"), "The number of rows is in line with the last 2 files (80 to 95).", false),
            (file(89, "2400", "EUR"), "The sum is higher than in the last 2 files (1,000.50 EUR to 1,200 EUR).", false),
            (file(89, "2400.01", "EUR"), "The sum is over twice", true),
            (file(39, "1100", "EUR"), "The number of rows is under half", true),
            (file(89, "-1100", "EUR"), "The sum is under half", true),
            (file(89, "1100", "USD"), "None of the last files had an amount in USD.", true),
        ] {
            let (sentences, found) = compared(&own, &earlier);
            assert!(sentences.join(" ").contains(words) && found.len() == usize::from(is_unusual), "{sentences:?}");
        }
        assert_eq!(compared(earlier[0], &[]), (Vec::new(), Vec::new()));
    }
}
