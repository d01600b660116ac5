//! The states of a file, in words.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use waybill_rules::zone::Zone;
pub use waybill_store::owed::problems::FileState;

use crate::words::counted;

/// The states of a file that should be at the partner, and is not known to be there and in order.
pub const WENT_WRONG: [FileState; 9] = [
    FileState::Contradicted,
    FileState::RowsRefused,
    FileState::RowsOwed,
    FileState::Unknown,
    FileState::Failed,
    FileState::Rejected,
    FileState::Missing,
    FileState::Overdue,
    FileState::Replacing,
];
const TO_COME: [FileState; 4] = [FileState::RowsToFollow, FileState::Sending, FileState::Waiting, FileState::Planned];

pub const fn label(state: FileState) -> &'static str {
    match state {
        FileState::Contradicted => "Disputed",
        FileState::RowsRefused => "Rows refused",
        FileState::RowsOwed => "Rows owed",
        FileState::RowsToFollow => "Rows to follow",
        FileState::RowsSettled => "Rows settled",
        FileState::Unknown => "Outcome unknown",
        FileState::Failed => "Failed",
        FileState::Rejected => "Rejected",
        FileState::Missing => "No job",
        FileState::Overdue => "Overdue",
        FileState::Replacing => "Being replaced",
        FileState::Sending => "Sending",
        FileState::Waiting => "Waiting",
        FileState::Planned => "Planned",
        FileState::Delivered => "Delivered",
        FileState::NothingToSend => "Nothing to send",
        FileState::Dismissed => "Dismissed",
        FileState::Canceled => "Canceled",
    }
}

/// What can be said of a file whose job says nothing more.
pub(super) const fn general_cause(state: FileState) -> Option<&'static str> {
    match state {
        FileState::Contradicted => Some("New evidence speaks against its recorded outcome."),
        FileState::RowsRefused => Some("The partner has the file, and refused some of its rows."),
        FileState::RowsOwed => Some("Rows that it found are owed, and do not leave by themselves."),
        FileState::RowsToFollow => Some("Rows that it found are owed, and go into a later file."),
        FileState::RowsSettled => Some("Each of its rows has arrived in another file, or was written off."),
        FileState::Unknown => Some("The partner may or may not have this file."),
        FileState::Missing => Some("No job was created for it."),
        FileState::Overdue => Some("It was not delivered by its deadline."),
        FileState::Replacing => Some("A replacement is on its way."),
        FileState::Failed
        | FileState::Rejected
        | FileState::Sending
        | FileState::Waiting
        | FileState::Planned
        | FileState::Delivered
        | FileState::NothingToSend
        | FileState::Dismissed
        | FileState::Canceled => None,
    }
}

pub(super) fn no_job_for(due_at: OffsetDateTime, zone: &Zone) -> String {
    format!("No job was created for the file that was due on {}.", zone.at(due_at).strftime("%A %-d %B at %R %Z"))
}

/// How a day went.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// At least one file went wrong, and is neither delivered nor dismissed.
    WentWrong,
    /// Nothing has gone wrong, and files are still to come.
    Unfinished,
    /// Files were delivered or had nothing to send, and none is owed.
    Delivered,
    /// No file was due, or all were canceled or dismissed.
    NothingSent,
}

/// How many files are in each state.
pub(super) struct Tally<'a>(pub &'a BTreeMap<FileState, u32>);

impl Tally<'_> {
    fn count(&self, states: &[FileState]) -> u32 {
        states.iter().filter_map(|state| self.0.get(state)).sum()
    }

    pub fn verdict(&self) -> Verdict {
        if self.count(&WENT_WRONG) > 0 {
            Verdict::WentWrong
        } else if self.count(&TO_COME) > 0 {
            Verdict::Unfinished
        } else if self.count(&[FileState::Delivered, FileState::RowsSettled, FileState::NothingToSend]) > 0 {
            Verdict::Delivered
        } else {
            Verdict::NothingSent
        }
    }

    /// The day in one sentence. `more_to_come` says that not all planned files were counted.
    pub fn headline(&self, more_to_come: bool) -> String {
        let (all, delivered) = (self.0.values().sum::<u32>(), self.count(&[FileState::Delivered]));
        let (wrong, to_come) = (self.count(&WENT_WRONG), self.count(&TO_COME) - self.count(&[FileState::RowsToFollow]));
        let be = |count| if count == 1 { "is" } else { "are" };
        match (all, delivered) {
            (0, _) => return "No file is due.".to_owned(),
            (1, 1) => return "The one file of this day is delivered.".to_owned(),
            _ if all == delivered => return format!("All {all} files are delivered."),
            _ => {}
        }
        let at_least = if more_to_come { "at least " } else { "" };
        let parts = [
            (wrong, "", "went wrong".to_owned()),
            (delivered, "", format!("{} delivered", be(delivered))),
            (to_come, at_least, format!("{} still to come", be(to_come))),
            (self.count(&[FileState::RowsToFollow]), "", "left rows for a later file".to_owned()),
            (self.count(&[FileState::RowsSettled]), "", "had rows that were settled later".to_owned()),
            (self.count(&[FileState::NothingToSend]), "", "had nothing to send".to_owned()),
            (self.count(&[FileState::Dismissed]), "", format!("{} dismissed", be(self.count(&[FileState::Dismissed])))),
            (self.count(&[FileState::Canceled]), "", format!("{} canceled", be(self.count(&[FileState::Canceled])))),
        ];
        let mut said: Vec<String> = Vec::new();
        for (count, before, what) in parts.into_iter().filter(|part| part.0 > 0) {
            let subject = if said.is_empty() { counted(count, "file") } else { count.to_string() };
            said.push(format!("{before}{subject} {what}"));
        }
        let last = said.pop().unwrap_or_default();
        crate::words::sentence(&if said.is_empty() { last } else { format!("{} and {last}", said.join(", ")) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_day_is_green_only_if_nothing_is_owed() {
        use FileState::{Canceled, Delivered, Dismissed, Failed, Planned, Unknown};
        for (counts, verdict, headline) in [
            (vec![], Verdict::NothingSent, "No file is due."),
            (vec![(Delivered, 3)], Verdict::Delivered, "All 3 files are delivered."),
            (vec![(Delivered, 1), (Planned, 2)], Verdict::Unfinished, "1 file is delivered and 2 are still to come."),
            (
                vec![(Failed, 1), (Unknown, 1), (Delivered, 5), (Canceled, 1)],
                Verdict::WentWrong,
                "2 files went wrong, 5 are delivered and 1 is canceled.",
            ),
            (vec![(Dismissed, 1)], Verdict::NothingSent, "1 file is dismissed."),
        ] {
            let counts = counts.into_iter().collect();
            assert_eq!((Tally(&counts).verdict(), Tally(&counts).headline(false).as_str()), (verdict, headline));
        }
    }
}
