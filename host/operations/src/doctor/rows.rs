//! The doctor's notes about owed rows and their sources.

use waybill_store::rows::owed::RowNote;

use super::diagnosis::{Diagnosis, note_at};

fn finding(RowNote { check, destination_name, detail, .. }: &RowNote) -> String {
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
    .map(|(check, advice)| {
        note_at(check, found.iter().filter(|one| one.check == check).map(|one| (one.destination, finding(one))), advice)
    })
    .into()
}
