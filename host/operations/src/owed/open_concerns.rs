//! Puts the concerns that the database lists into words.

use uuid::Uuid;
use waybill_store::health::{self, Concern};
use waybill_store::{Pool, StoreError};

use crate::ledger_change;

/// The concerns of some tenants and destinations or of all, the newest first.
pub(crate) async fn read(
    pool: &Pool,
    tenants: Option<&[Uuid]>,
    destinations: Option<&[Uuid]>,
    most_of_a_kind: Option<u16>,
) -> Result<Vec<Concern>, StoreError> {
    let mut all = health::concerns(pool, tenants, destinations, most_of_a_kind).await?;
    for concern in &mut all {
        if concern.kind == "rows_question" {
            concern.why = ledger_change::describe(pool, concern.destination).await?;
        }
        if let Some(words) = subject_and_cause(concern) {
            (concern.subject, concern.why) = words;
        }
    }
    Ok(all)
}

/// `None` if neither the subject nor the cause is a code.
fn subject_and_cause(concern: &Concern) -> Option<(String, Option<String>)> {
    let recorded = concern.why.as_deref();
    let words = |subject: &str, why: Option<&str>| Some((subject.to_owned(), why.map(str::to_owned)));
    match (concern.kind.as_str(), concern.subject.as_str()) {
        ("retired_owes", "queued_jobs") => {
            words("queued jobs", Some("they wait until they are given up, or the partner is resumed"))
        }
        ("retired_owes", "owed_rows") => words("owed rows", Some("no further file is planned for these rows")),
        ("retired_owes", "open_periods") => words("open periods", Some("no jobs were created for these periods")),
        ("retired_owes", "awaited_answers") => {
            let cause = recorded.unwrap_or("no running host has the bundle");
            words("awaited answers", Some(&format!("a refusal would go unseen, because {cause}")))
        }
        ("rows_held", "restored") => words("rows sent after the backup", None),
        ("rows_held", "earlier_files") => words("rows that were sent or written off earlier", None),
        ("rows_question", "ledger") => words("the ledger", recorded),
        ("rows_missed", query) => words(&format!("missed rows{}", crate::titles::of_query(query)), None),
        ("query_fails", "next_file") => words("its next file", recorded),
        ("rows_limited" | "source_behind", "last_build") => words("its last build", recorded),
        (_, name) if concern.answer.is_some() => {
            let why = match recorded?.split_once(':')? {
                ("notices", notices) => format!("it has {notices}"),
                ("notices_and_unmatched_part", notices) => {
                    format!("it has {notices}, and a part that matches no job and may be a refusal")
                }
                _ => return None,
            };
            words(name, Some(&why))
        }
        _ => None,
    }
}
