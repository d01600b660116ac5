//! The doctor's notes about owed rows and their sources.

use std::collections::BTreeMap;

use waybill_rules::attention::AttentionKind;
use waybill_store::rows::owed::RowNote;

use super::diagnosis::{Diagnosis, check_at};
use crate::attention::kinds;

pub(crate) const MOVE_THE_FAILURES: &str = "After each of these states, the rows that the result does not name count \
    as accepted. If one of them can mean that the import ended early, move it from `ready_values` to `refused_values` \
    in partner.toml.";

fn detail(RowNote { check, detail, .. }: &RowNote) -> String {
    match check {
        AttentionKind::RowsToFollow => format!("owed rows{}", crate::text::titles::of_query(detail)),
        _ => detail.clone(),
    }
}

pub(super) fn notes(found: &[RowNote]) -> Vec<Diagnosis> {
    let mut advice = BTreeMap::from([
        (AttentionKind::RowsToFollow, "These rows are owed, and go into the next file."),
        (
            AttentionKind::SourceInDoubt,
            "These conditions in the source may cause rows to be missed. Each finding clears when a build or balance \
             no longer detects it.",
        ),
        (
            AttentionKind::QueryUnchecked,
            "It is not known yet whether these new or changed queries can run. Hosts keep trying.",
        ),
        (
            AttentionKind::DeletionsUnsent,
            "The partner is not notified when a row is deleted or drops out of these queries. If they need to \
             know, keep returning the row with a column that marks it as deleted. Otherwise snooze this note.",
        ),
        (AttentionKind::SeveralFinishedValues, MOVE_THE_FAILURES),
    ]);
    // A note gets a check even if its kind is not expected here.
    for note in found {
        advice.entry(note.check.clone()).or_insert_with(|| kinds::advice(&note.check));
    }
    let diagnose = |(kind, advice): (AttentionKind, _)| {
        let notes = found.iter().filter(|one| one.check == kind);
        check_at(kind.clone(), notes.map(|one| (one.destination, &one.destination_name, detail(one))), advice)
    };
    advice.into_iter().map(diagnose).collect()
}
