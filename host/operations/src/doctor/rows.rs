//! The doctor's advice about owed rows and their sources.

use waybill_store::rows::owed::RowNote;

use super::diagnosis::{Diagnosis, note};

/// Each kind of concern, with its advice.
pub(super) const CONCERNS: [(&str, &str); 9] = [
    (
        "rows_owed",
        "The partner lacks these rows. `waybill row owed DESTINATION` lists them, and `waybill job explain` says what to do.",
    ),
    (
        "rows_question",
        "Jobs wait for the answer to one question. `waybill partner show DESTINATION` asks it, and `waybill partner resume DESTINATION --answer yes|no` answers it.",
    ),
    (
        "rows_missed",
        "No run would take these rows. `waybill row owed DESTINATION` lists them. Decide with `waybill partner balance DESTINATION --send` or `--write-off`.",
    ),
    (
        "rows_without_job",
        "These rows are owed, and no file has taken them in time. `waybill row owed DESTINATION` names the deliveries that found them. Create a job with the same parameters, or write them off with `waybill row skip DESTINATION --keys FILE`. If another program creates the jobs, state its times under [destination.expected].",
    ),
    (
        "rows_backlog",
        "If `max_rows` limits each file, raise it, or send files more often. If exports are skipped as too small, check the query, or set `small = \"wait\"` in the contract and approve the next one. The finding ends with the first file after which the partner lacks less.",
    ),
    (
        "rows_limited",
        "Rows that have left count against a LIMIT too. Remove it, and cap the file with `max_rows` beside the query's `row_key`.",
    ),
    (
        "source_behind",
        "Newer rows cannot be sent while the replication is behind. Fix it, unless the finding names another remedy. The finding ends with the next build.",
    ),
    (
        "query_fails",
        "Correct the query, or undo the change. Jobs are not held back. The finding ends once the query can run: hosts keep checking, and `waybill partner check DESTINATION` does so at once.",
    ),
    (
        "balance_failed",
        "Fix the cause, then run `waybill partner balance DESTINATION`. If the query cannot be balanced, or its keys are never reused, accept that with `waybill doctor snooze balance_failed --matching TEXT --for 100y --reason WORDS`. Rows that change later are then reported only if their `amount` changes.",
    ),
];

fn finding(RowNote { check, destination_name, detail }: &RowNote) -> String {
    match check.as_str() {
        "rows_to_follow" => format!("{destination_name}: owed rows of the query \"{detail}\""),
        "no_balance" => format!("{destination_name}: its rows are not balanced"),
        _ => format!("{destination_name}: {detail}"),
    }
}

pub(super) fn notes(found: &[RowNote]) -> Vec<Diagnosis> {
    [
        ("rows_to_follow", "These rows are owed, and go into the next file."),
        ("source_in_doubt", "Each finding says what may lose rows. It ends with the first build that no longer notices it."),
        ("query_unchecked", "It is not known yet whether these new or changed queries can run. Hosts keep trying."),
        ("deletions_unsent", "The partner keeps a row that is deleted, or that these queries no longer select. To tell them, keep returning the row with a column that marks it as deleted. Otherwise snooze this note."),
        ("no_balance", "A row that is entered later than the query's margin is missed in silence. Set `balance = \"90d\"` under [destination.rules], and a host looks for such rows each day."),
    ]
    .map(|(check, advice)| note(check, found.iter().filter(|one| one.check == check).map(finding), advice))
    .into()
}
