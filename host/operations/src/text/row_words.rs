//! Formats owed rows and sums of amounts for use in sentences.

use std::collections::BTreeMap;

use waybill_store::answers::summaries::Standing;
use waybill_store::rows::of_job::AmountSum;
use waybill_store::rows::owed::{LookedUpRow, OwedRow, RowStanding, WhyOwed};

use crate::text::words::{bounded, counted, grouped};

/// What to do about owed rows that the query no longer returns.
pub(crate) const ADVICE_ON_MISSING_ROWS: &str = "If the partner needs the missing rows now, make the query return them \
    again. If they were canceled or put on hold, give up with `--rows owed`, so that they are sent if they come back. \
    Write them off only if they must never be sent.";

pub const fn why_owed(why: WhyOwed) -> &'static str {
    match why {
        WhyOwed::Bad => "invalid",
        WhyOwed::Held => "on hold",
        WhyOwed::Missing => "no longer returned by the query",
        WhyOwed::Late => "older than the query's lookback",
        WhyOwed::Unsure => "possibly already sent before a restore, a purge or a change of row key",
        WhyOwed::Due => "waiting to be sent",
        WhyOwed::OnItsWay => "in a later file that is not confirmed yet",
    }
}

pub const fn standing(standing: RowStanding) -> &'static str {
    match standing {
        RowStanding::Delivered => "delivered",
        RowStanding::OnItsWay => "on the way",
        RowStanding::InDoubt => "unconfirmed",
        RowStanding::Refused => "refused",
        RowStanding::Owed => "owed",
        RowStanding::WrittenOff => "skipped or written off",
        RowStanding::NotOnRecord => "not in the ledger",
    }
}

/// For example `3 rows are owed (1 invalid, 2 waiting to be sent).`
pub fn owed(counts: &BTreeMap<WhyOwed, u64>) -> Option<String> {
    let all: u64 = counts.values().sum();
    let in_words = |(why, rows): (&WhyOwed, &u64)| {
        if *rows == all { why_owed(*why).to_owned() } else { format!("{} {}", grouped(*rows), why_owed(*why)) }
    };
    let reasons = counts.iter().map(in_words).collect::<Vec<_>>().join(", ");
    (all > 0).then(|| format!("{} {} owed ({reasons}).", counted(all, "row"), if all == 1 { "is" } else { "are" }))
}

/// Warns that a delivery has rows which no decision about it covers any more.
pub fn withdrawn(rows: u64) -> Option<String> {
    (rows > 0).then(|| {
        format!(
            "{} left the query unsent, and will be sent if found again. Only `waybill row skip --keys` prevents that.",
            counted(rows, "row")
        )
    })
}

/// An exact decimal with its currency, such as `-174,689.23 EUR`.
pub fn money(sum: &str, currency: &str) -> String {
    let (sign, digits) = sum.strip_prefix('-').map_or(("", sum), |digits| ("-", digits));
    let (whole, fraction) = digits.split_at(digits.find('.').unwrap_or(digits.len()));
    let whole = whole.parse().map_or_else(|_| whole.to_owned(), grouped);
    format!("{sign}{whole}{fraction} {currency}").trim_end().to_owned()
}

/// One figure of each sum, such as `30.50 EUR + 7 USD`. It is empty if no sum has that figure.
pub fn amounts(sums: &[AmountSum], figure: fn(&AmountSum) -> Option<&String>) -> String {
    let has_several_queries = sums.iter().any(|one| sums.first().is_some_and(|first| first.query != one.query));
    let in_words = |one: &AmountSum| {
        let query = if has_several_queries { format!(" from {}", one.query) } else { String::new() };
        Some(money(figure(one)?, &bounded(&one.currency, 20)) + &query)
    };
    sums.iter().filter_map(in_words).collect::<Vec<_>>().join(" + ")
}

/// What a file holds, such as `174,689.23 EUR in 89 rows`. `None` if neither is known.
pub fn sums_and_rows(rows: Option<u64>, sums: &[AmountSum]) -> Option<String> {
    let parts =
        [(!sums.is_empty()).then(|| amounts(sums, |one| Some(&one.sent))), rows.map(|rows| counted(rows, "row"))];
    parts.into_iter().flatten().reduce(|sums, rows| format!("{sums} in {rows}"))
}

/// For example `30.50 EUR in 2 rows, 20.50 EUR accepted, 10.00 EUR refused`. `standing` tells returns from refusals.
pub fn sums(sums: &[AmountSum], standing: Option<&Standing>) -> Option<String> {
    let refused = standing.map_or("refused", Standing::refused_or_returned);
    let has_several_queries = sums.first().zip(sums.last()).is_some_and(|(first, last)| first.query != last.query);
    let in_words = |one: &AmountSum| {
        let query = if has_several_queries { format!(" from {}", one.query) } else { String::new() };
        let mut parts = vec![format!("{} in {}{query}", money(&one.sent, &one.currency), counted(one.rows, "row"))];
        for (sum, verdict) in [(&one.accepted, "accepted"), (&one.refused, refused)] {
            parts.extend(sum.iter().map(|sum| format!("{} {verdict}", money(sum, &one.currency))));
        }
        parts.join(", ")
    };
    (!sums.is_empty()).then(|| sums.iter().map(in_words).collect::<Vec<_>>().join("; "))
}

/// What a file's rows add up to, such as `174,689.23 EUR`. The sums of several queries may count the same money, so
/// only the first query is used.
pub fn total(sums: &[AmountSum]) -> Option<String> {
    let query = &sums.first()?.query;
    let in_words = |one: &AmountSum| money(&one.sent, &one.currency);
    Some(sums.iter().filter(|one| one.query == *query).map(in_words).collect::<Vec<_>>().join(" + "))
}

pub const OWED_COLUMNS: [&str; 4] = ["Key", "Query", "Found by", "Why it is owed"];

pub fn owed_cells(row: &OwedRow) -> [String; 4] {
    [
        row.key.as_ref().map_or_else(|| format!("({})", counted(row.rows, "row")), |key| bounded(&key.join(", "), 200)),
        row.query.clone(),
        row.delivery_key.clone().unwrap_or_else(|| "a balance check or resend".to_owned()),
        row.cause.iter().fold(why_owed(row.why).to_owned(), |why, cause| format!("{why}: {}", bounded(cause, 400))),
    ]
}

pub const LOOKED_UP_COLUMNS: [&str; 3] = ["Key", "Status", "Delivery key"];

pub fn looked_up_cells(row: &LookedUpRow) -> [String; 3] {
    let is_accepted =
        row.standing == RowStanding::Delivered && row.verdict == Some(waybill_rules::answers::AnswerResult::Accepted);
    let status = if is_accepted { "accepted" } else { standing(row.standing) };
    let doubt = row.unmatched_answer.map(|answer| format!(", but the answer {answer} awaits a decision"));
    [
        bounded(&row.key.join(", "), 200),
        format!("{status}{}", doubt.unwrap_or_default()),
        row.delivery_key.clone().unwrap_or_default(),
    ]
}
