//! Describes the concerns in the view `open_concerns`: everything that needs a person, apart from the problems of
//! single files.

use uuid::Uuid;
use waybill_rules::attention::AttentionKind;
use waybill_rules::rows::RowsWait;
use waybill_rules::shown::literal;
use waybill_store::health::{self, Concern};
use waybill_store::rows::change::{self, LedgerChange};
use waybill_store::{Pool, StoreError};

use crate::rows::ledger_change;

const RESTORED: &str = "the database was restored, so the ledger may be missing rows that were sent. Recover the \
    database first. If this item remains, skip those rows, then confirm the ledger";

const FIRST_FILE: &str = "To send them, confirm the ledger. If the partner already has them, skip them";

/// The concerns of some tenants and destinations or of all, the newest first.
pub(crate) async fn read(
    pool: &Pool,
    tenants: Option<&[Uuid]>,
    destinations: Option<&[Uuid]>,
    most_of_a_kind: Option<u16>,
) -> Result<Vec<Concern>, StoreError> {
    let mut all = health::concerns(pool, tenants, destinations, most_of_a_kind).await?;
    for concern in &mut all {
        if concern.kind == AttentionKind::RowsQuestion
            || (concern.kind == AttentionKind::RowsHeld && concern.subject != "restored")
        {
            concern.why = change::read(pool, concern.destination).await?.as_ref().and_then(cause_of_wait);
        }
        if let Some(words) = subject_and_cause(concern) {
            (concern.subject, concern.why) = words;
        }
    }
    Ok(all)
}

fn cause_of_wait(change: &LedgerChange) -> Option<String> {
    let purged =
        "Old rows have been purged from the ledger, and a job has new parameters or its query has lost its watermark.";
    ledger_change::sentence(change).or_else(|| (change.wait == RowsWait::Purged).then(|| purged.to_owned()))
}

/// `None` if neither the subject nor the cause is a code.
fn subject_and_cause(concern: &Concern) -> Option<(String, Option<String>)> {
    let recorded = concern.why.as_deref();
    let words = |subject: &str, why: Option<&str>| Some((subject.to_owned(), why.map(str::to_owned)));
    match (&concern.kind, concern.subject.as_str()) {
        (AttentionKind::RetiredOwes, "queued_jobs") => {
            words("queued jobs", Some("they wait until they are given up, or the partner is resumed"))
        }
        (AttentionKind::RetiredOwes, "owed_rows") => {
            words("owed rows", Some("no further file is planned for these rows"))
        }
        (AttentionKind::RetiredOwes, "open_periods") => {
            words("open periods", Some("no jobs were created for these periods"))
        }
        (AttentionKind::RetiredOwes, "awaited_answers") => {
            let cause = recorded.unwrap_or("no running host has the bundle");
            words("awaited answers", Some(&format!("a refusal would go unseen, because {cause}")))
        }
        (AttentionKind::RowsHeld, "restored") => words("rows sent after the backup", Some(RESTORED)),
        (AttentionKind::RowsHeld, "earlier_files") => words("rows that were sent or written off earlier", recorded),
        (AttentionKind::RowsHeld, "first_file") => {
            let cause = recorded.into_iter().chain([FIRST_FILE]).collect::<Vec<_>>().join(" ");
            words("the first scheduled file", Some(&cause))
        }
        (AttentionKind::SmallExport, key) => match recorded? {
            "empty" => words(key, Some("the export is empty")),
            _ => words(key, Some("the export is much smaller than expected")),
        },
        (AttentionKind::RowsQuestion, "ledger") => words("the ledger", recorded),
        (AttentionKind::RowsMissed, query) => {
            words(&format!("missed rows{}", crate::text::titles::of_query(query)), None)
        }
        (AttentionKind::QueryFails, "next_file") => words("its next file", recorded),
        (AttentionKind::RowsLimited | AttentionKind::SourceBehind, "last_build") => words("its last build", recorded),
        (AttentionKind::PeriodMayLackRows, key) => {
            let why = format!(
                "the delivery {} may lack rows from {}, because a transaction in the source was still open after five minutes",
                literal(key),
                literal(recorded.unwrap_or("its period"))
            );
            words("a period's file", Some(&why))
        }
        (_, name) if concern.answer.is_some() => {
            let why = match recorded?.split_once(':')? {
                ("notices", notices) => format!("it has {notices}"),
                ("notices_and_unmatched_part", notices) => {
                    format!("it has {notices}, and a part that matches no job and may be a refusal")
                }
                ("unmatched_part", "") => "it has a part that matches no job and may be a refusal".to_owned(),
                ("differences", "") => "it reads differently since the reader changed".to_owned(),
                _ => return None,
            };
            words(name, Some(&why))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_concern_names_only_the_cause_that_applies() {
        let none = Uuid::nil();
        for (kind, subject, code, cause) in [
            ("small_export", "june", Some("empty"), "the export is empty"),
            ("small_export", "june", Some("small"), "the export is much smaller than expected"),
            (
                "answer_needs_person",
                "a.ack",
                Some("unmatched_part:"),
                "it has a part that matches no job and may be a refusal",
            ),
            ("answer_needs_person", "a.ack", Some("differences:"), "it reads differently since the reader changed"),
            ("rows_held", "restored", None, RESTORED),
        ] {
            let concern = json!({ "kind": kind, "tenant": none, "destination": none, "destination_name": "acme", "subject": subject,
                                  "why": code, "answer": (kind == "answer_needs_person").then_some(none) });
            let (_, why) = subject_and_cause(&serde_json::from_value(concern).unwrap()).unwrap();
            assert_eq!(why.as_deref(), Some(cause));
        }
    }
}
