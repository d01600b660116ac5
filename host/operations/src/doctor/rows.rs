//! The doctor's advice about owed rows and their sources.

use waybill_store::rows::owed::RowNote;

use super::diagnosis::{Diagnosis, note};

/// Each kind of concern, with its advice.
pub(super) const CONCERNS: [(&str, &str); 9] = [
    (
        "rows_owed",
        "The partner is still owed these rows. `waybill row owed DESTINATION` lists them, and `waybill job \
         explain` says what to do.",
    ),
    (
        "rows_question",
        "Jobs are blocked until you confirm whether earlier rows still count as sent. Read the question in \
         `waybill partner show DESTINATION`, then run `waybill partner resume DESTINATION --answer yes|no`.",
    ),
    (
        "rows_missed",
        "These rows were missed, and no future run will pick them up. `waybill row owed DESTINATION` lists them. \
         Decide with `waybill partner balance DESTINATION --send` or `--write-off`.",
    ),
    (
        "rows_without_job",
        "These owed rows were not included in a file in time. `waybill row owed DESTINATION` shows which \
         deliveries they came from. Create a job with the same parameters, or write them off with `waybill row \
         skip DESTINATION --keys FILE`. If another program creates the jobs, set its schedule under \
         [destination.expected].",
    ),
    (
        "rows_backlog",
        "If `max_rows` limits each file, raise it, or send files more often. If exports are skipped as too small, \
         check the query, or set `small = \"wait\"` in the contract and approve the next one. The finding clears \
         when a file reduces the backlog.",
    ),
    (
        "rows_limited",
        "Rows that were already sent count toward the query's LIMIT, so new rows may never be sent. Remove the \
         LIMIT, and set `max_rows` next to the query's `row_key`.",
    ),
    (
        "source_behind",
        "Newer rows cannot be sent while the source database's replication lags. Fix the replication, unless the \
         finding suggests another step. The next build checks again.",
    ),
    (
        "query_fails",
        "Correct the query, or undo the change. Jobs still start in the meantime. The finding clears once the \
         query can run. To check now, run `waybill partner check DESTINATION`.",
    ),
    (
        "balance_failed",
        "Fix the cause, then run `waybill partner balance DESTINATION`. If the query cannot be balanced, or its keys are never reused, accept that with `waybill doctor snooze balance_failed --matching TEXT --for 100y --reason WORDS`. Rows that change later are then reported only if their `amount` changes.",
    ),
];

fn finding(RowNote { check, destination_name, detail }: &RowNote) -> String {
    match check.as_str() {
        "rows_to_follow" => format!("{destination_name}: owed rows{}", crate::titles::of_query(detail)),
        "no_balance" => format!("{destination_name}: its rows are not balanced"),
        _ => format!("{destination_name}: {detail}"),
    }
}

pub(super) fn notes(found: &[RowNote]) -> Vec<Diagnosis> {
    [
        ("rows_to_follow", "These rows are owed, and go into the next file."),
        (
            "source_in_doubt",
            "These conditions in the source may cause rows to be missed. Each finding clears when a build no \
             longer detects it.",
        ),
        ("query_unchecked", "It is not known yet whether these new or changed queries can run. Hosts keep trying."),
        (
            "deletions_unsent",
            "The partner is not notified when a row is deleted or drops out of these queries. If they need to \
             know, keep returning the row with a column that marks it as deleted. Otherwise snooze this note.",
        ),
        (
            "no_balance",
            "A row that is committed too late for the query's lookback is missed without warning. Set `balance = \
             \"90d\"` under [destination.rules] to check for such rows daily.",
        ),
    ]
    .map(|(check, advice)| note(check, found.iter().filter(|one| one.check == check).map(finding), advice))
    .into()
}
