//! Presents the audit log to people: how a filter was interpreted, what a person stated, and the columns of an export.

use waybill_rules::zone::Zone;
use waybill_store::audit::{AuditEntry, AuditFilter};

use crate::times::TimeRange;

pub const COLUMNS: [&str; 11] =
    ["When", "Who", "Request", "About", "Reason", "Answer", "Evidence", "Stated", "From", "Partner", "Destination"];

/// Describes how a filter was interpreted. `None` if it allows every entry.
pub fn in_words(filter: &AuditFilter, zone: &Zone) -> Option<String> {
    let clauses = [
        filter.action.as_ref().map(|action| format!("of the action {action}")),
        filter.target.as_ref().map(|target| format!("about “{target}”")),
        filter.actor.as_ref().map(|actor| format!("by “{actor}”")),
        TimeRange { since: filter.since, before: filter.before }
            .in_words(zone)
            .map(|range| format!("recorded {range}")),
    ];
    clauses.into_iter().flatten().reduce(|first, next| format!("{first}, {next}")).map(|all| format!("Entries {all}."))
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
    entry.stated.iter().map(|(field, words)| (label(field.as_str()), words.as_str())).collect()
}

/// An entry's texts for [`COLUMNS`].
pub fn row(entry: &AuditEntry, zone: &Zone) -> [String; 11] {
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
