//! Presents the audit log to people: how a filter was interpreted, what a person stated, and an export as CSV.

use waybill_rules::verbs::Sum;
use waybill_rules::zone::Zone;
use waybill_store::audit::{AuditEntry, AuditFilter, DecisionClass};
use waybill_store::piece_content::MASK;

use crate::text::csv;
use crate::text::row_words::money;
use crate::text::times::TimeRange;
use crate::text::words::{bounded, counted};

/// The filter's name for decisions of all kinds.
pub const DECISIONS: &str = "decisions";

const COLUMNS: [&str; 16] = [
    "When",
    "Who",
    "Request",
    "About",
    "Reason",
    "Answer",
    "Evidence",
    "Stated",
    "From",
    "Partner",
    "Destination",
    "Decision",
    "Rows",
    "Amount",
    "Currency",
    "Rows without amount",
];

/// The decisions that a filter's `action` names. `None` if it names none.
pub fn decisions_named(action: &str) -> Option<Vec<DecisionClass>> {
    let is_named = |one: &DecisionClass| action == DECISIONS || action.replace('-', "_") == one.as_str();
    Some(DecisionClass::ALL.into_iter().filter(is_named).collect::<Vec<_>>()).filter(|named| !named.is_empty())
}

/// The name of one such decision, and of several.
pub const fn names_of(decision: DecisionClass) -> (&'static str, &'static str) {
    match decision {
        DecisionClass::Approval => ("Approval", "Approvals"),
        DecisionClass::Refusal => ("Refusal by an approver", "Refusals by an approver"),
        DecisionClass::Retry => ("Retry of a file", "Retries of files"),
        DecisionClass::Resend => ("Resend of a file", "Resends of files"),
        DecisionClass::RowsToSend => ("Retry or resend of rows", "Retries and resends of rows"),
        DecisionClass::WriteOff => ("Write-off", "Write-offs"),
        DecisionClass::Settlement => ("Settlement", "Settlements"),
        DecisionClass::GiveUp => ("Give-up", "Give-ups"),
        DecisionClass::Cancellation => ("Cancellation", "Cancellations"),
        DecisionClass::Other => ("Other decision", "Other decisions"),
    }
}

/// Describes how a filter was interpreted. `None` if there is nothing to explain.
pub fn in_words(filter: &AuditFilter, zone: &Zone) -> Option<String> {
    let subject = filter.decisions.as_deref().map(|all| if let [one] = all { names_of(*one).1 } else { "Decisions" });
    let clauses = [
        filter.action.as_ref().map(|action| format!("of the action {action}")),
        filter.target.as_ref().map(|target| format!("about “{target}”")),
        filter.actor.as_ref().map(|actor| format!("by “{actor}”")),
        TimeRange { since: filter.since, before: filter.before }
            .in_words(zone)
            .map(|range| format!("recorded {range}")),
    ];
    let all = clauses.into_iter().flatten().reduce(|first, next| format!("{first}, {next}"))?;
    Some(format!("{} {all}.", subject.unwrap_or("Entries")))
}

/// What the person stated besides the reason, each with its label.
pub fn statements(entry: &AuditEntry) -> Vec<(&str, &str)> {
    let label = |field| match (entry.action.as_str(), field) {
        ("destination.state_serial", "last") => "last serial number",
        ("destination.state_serial", "started_again") => "the counter has started again",
        ("schedule.resume", "last") => "last run",
        (_, "start") => "period from",
        (_, "to") => "corrected to",
        (_, "cannot_upload") => "why no earlier attempt can upload",
        (_, "overwrite_agreement") => "agreement to overwrite",
        (_, "file_removed") => "file removed",
        (_, "only_if_unsent") => "only if unsent",
        _ => field,
    };
    let is_write_off = entry.decision == Some(DecisionClass::WriteOff);
    let label = |field| if is_write_off && field == "rows" { "the rows were" } else { label(field) };
    entry.stated.iter().map(|(field, words)| (label(field.as_str()), words.as_str())).collect()
}

/// Such as `30.50 EUR + 7 USD`. The sums of several queries may count the same money, so each then names its query.
pub fn amounts(sums: &[Sum]) -> String {
    let has_several_queries = sums.iter().any(|one| sums.first().is_some_and(|first| first.query != one.query));
    let in_words = |one: &Sum| {
        let query = if has_several_queries { format!(" from {}", one.query) } else { String::new() };
        money(&one.amount, &bounded(&one.currency, 20)) + &query
    };
    sums.iter().map(in_words).collect::<Vec<_>>().join(" + ")
}

/// How many of an entry's rows are in none of its sums.
pub fn rows_without_amount(entry: &AuditEntry) -> Option<u64> {
    Some(entry.rows?.unsigned_abs().saturating_sub(entry.sums.iter().map(|sum| sum.rows).sum()))
}

/// Such as `3 rows, 30.50 EUR`. Rows without an amount are mentioned only beside a sum.
pub fn figures(rows: u64, sums: &[Sum]) -> String {
    let unknown = rows.saturating_sub(sums.iter().map(|sum| sum.rows).sum());
    match (counted(rows, "row"), amounts(sums)) {
        (rows, amounts) if amounts.is_empty() => rows,
        (rows, amounts) if unknown == 0 => format!("{rows}, {amounts}"),
        (rows, amounts) => format!("{rows}, {amounts} and {} without a known amount", counted(unknown, "row")),
    }
}

/// The entries as a CSV file. An entry's amount is a number, unless it has several sums.
pub fn as_csv(entries: &[AuditEntry], zone: &Zone) -> String {
    let line = |entry: &AuditEntry| {
        let count = |count: Option<u64>| count.map_or_default(|count| count.to_string());
        let (amount, currency) = match entry.sums.as_slice() {
            [one] if one.amount != MASK => (one.amount.clone(), one.currency.as_str()),
            sums => (csv::field(&amounts(sums)), ""),
        };
        let figures = [
            csv::field(entry.decision.map_or("", |one| names_of(one).0)),
            count(entry.rows.map(i64::unsigned_abs)),
            amount,
            csv::field(currency),
            count(rows_without_amount(entry)),
        ];
        texts(entry, zone).iter().map(|text| csv::field(text)).chain(figures).collect()
    };
    csv::document(&COLUMNS, entries.iter().map(line))
}

fn texts(entry: &AuditEntry, zone: &Zone) -> [String; 11] {
    let others = statements(entry).into_iter().filter(|(label, _)| *label != "evidence");
    let about = entry.target_name.as_ref().unwrap_or(&entry.target);
    [
        zone.rfc_3339(entry.recorded_at.0),
        entry.actor.clone(),
        entry.action.clone(),
        if entry.target_name.is_none() && ["none", "all"].contains(&about.as_str()) {
            String::new()
        } else {
            about.clone()
        },
        entry.reason.clone().unwrap_or_default(),
        entry.outcome.clone().unwrap_or_else(|| "NotRecordedYet".to_owned()),
        entry.stated.get("evidence").cloned().unwrap_or_default(),
        others.map(|(label, words)| format!("{label}: {words}")).collect::<Vec<_>>().join("; "),
        entry.origin.clone(),
        entry.partner.clone().unwrap_or_default(),
        entry.destination_name.clone().unwrap_or_default(),
    ]
}
