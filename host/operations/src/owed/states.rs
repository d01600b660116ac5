//! The states of a file, each with the one word and the one colour that it has wherever people see it.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use waybill_rules::job::status::Status;
use waybill_rules::zone::Zone;
pub use waybill_store::owed::problems::FileState;

use crate::jobs::JobSummary;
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

/// The colour of a state, which only repeats its word. The most alarming is the least.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tone {
    /// The partner lacks something, or cannot be served.
    Bad,
    /// Something waits for a person, or is in doubt.
    Warn,
    Busy,
    Good,
    Idle,
}

/// A state as people see it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Badge {
    pub word: &'static str,
    pub tone: Tone,
}

impl Badge {
    pub const NEEDS_APPROVAL: Self = Self { word: "Needs approval", tone: Tone::Warn };

    pub const fn of(state: FileState) -> Self {
        let (word, tone) = match state {
            FileState::Contradicted => ("Disputed", Tone::Bad),
            FileState::Failed => ("Failed", Tone::Bad),
            FileState::Rejected => ("Rejected", Tone::Bad),
            FileState::Missing => ("No job", Tone::Bad),
            FileState::Overdue => ("Overdue", Tone::Bad),
            FileState::RowsRefused => ("Rows refused", Tone::Warn),
            FileState::RowsOwed => ("Rows owed", Tone::Warn),
            FileState::Unknown => ("Outcome unknown", Tone::Warn),
            FileState::Replacing => ("Being retried", Tone::Warn),
            FileState::Sending => ("Sending", Tone::Busy),
            FileState::Waiting => ("Waiting", Tone::Busy),
            FileState::RowsToFollow => ("Rows to follow", Tone::Busy),
            FileState::Delivered => ("Delivered", Tone::Good),
            FileState::Planned => ("Planned", Tone::Idle),
            FileState::RowsSettled => ("Rows settled", Tone::Idle),
            FileState::NothingToSend => ("Nothing to send", Tone::Idle),
            FileState::Dismissed => ("Given up", Tone::Idle),
            FileState::Canceled => ("Canceled", Tone::Idle),
        };
        Self { word, tone }
    }

    /// A file that waits is called after what it waits for, if that is an approval.
    pub const fn of_file(state: FileState, awaits_approval: bool) -> Self {
        if awaits_approval && matches!(state, FileState::Waiting) { Self::NEEDS_APPROVAL } else { Self::of(state) }
    }

    /// The state of the job's delivery, unless another job has taken its place.
    pub fn of_job(job: &JobSummary) -> Self {
        match job.file_state {
            Some(state) => Self::of_file(state, job.awaits_approval),
            None if job.awaits_approval => Self::NEEDS_APPROVAL,
            None if job.status == Status::Failed.as_str() => Self { word: "Replaced", tone: Tone::Idle },
            None => Self::of_status(&job.status).unwrap_or(Self::of(FileState::Waiting)),
        }
    }

    /// What a job's own state, such as `Completed` or `Failed/NotDelivered`, says without the rest of its delivery.
    pub fn of_status(state: &str) -> Option<Self> {
        let name = state.split_once('/').map_or(state, |(name, _)| name);
        Some(Self::of(match Status::ALL.iter().find(|status| status.as_str() == name)? {
            Status::Queued => FileState::Waiting,
            Status::Running | Status::Delivering => FileState::Sending,
            Status::Completed => FileState::Delivered,
            Status::OutcomeUnknown => FileState::Unknown,
            Status::Failed => FileState::Failed,
            Status::Rejected => FileState::Rejected,
            Status::Canceled | Status::Stopped => FileState::Canceled,
        }))
    }
}

pub const fn label(state: FileState) -> &'static str {
    Badge::of(state).word
}

/// A day has the colour of its worst file.
pub fn tone_of_day(counts: &BTreeMap<FileState, u32>) -> Tone {
    let tone = |state: &FileState| match state {
        FileState::Planned => Tone::Busy,
        FileState::RowsSettled | FileState::NothingToSend => Tone::Good,
        other => Badge::of(*other).tone,
    };
    counts.keys().map(tone).min().unwrap_or(Tone::Idle)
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
        let [unknown, refused, owing] =
            [FileState::Unknown, FileState::RowsRefused, FileState::RowsOwed].map(|state| self.count(&[state]));
        let at_least = if more_to_come { "at least " } else { "" };
        let parts = [
            (wrong - unknown - refused - owing, "", "went wrong".to_owned()),
            (unknown, "", "may have arrived".to_owned()),
            (refused, "", "had rows refused".to_owned()),
            (owing, "", "left rows owed".to_owned()),
            (delivered, "", format!("{} delivered", be(delivered))),
            (to_come, at_least, format!("{} still to come", be(to_come))),
            (self.count(&[FileState::RowsToFollow]), "", "left rows for a later file".to_owned()),
            (self.count(&[FileState::RowsSettled]), "", "had rows that were settled later".to_owned()),
            (self.count(&[FileState::NothingToSend]), "", "had nothing to send".to_owned()),
            (self.count(&[FileState::Dismissed]), "", format!("{} given up", be(self.count(&[FileState::Dismissed])))),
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
                "1 file went wrong, 1 may have arrived, 5 are delivered and 1 is canceled.",
            ),
            (vec![(Dismissed, 1)], Verdict::NothingSent, "1 file is given up."),
        ] {
            let counts = counts.into_iter().collect();
            assert_eq!((Tally(&counts).verdict(), Tally(&counts).headline(false).as_str()), (verdict, headline));
        }
    }
}
