//! The colours and sentences that go with the status of a delivery, and the summary of a day.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
pub use waybill_rules::status::delivery::FileState;
use waybill_rules::status::delivery::{Assessment, DeliveryStatus, StatusFacts};
use waybill_rules::status::file_facts::FileFacts;
use waybill_rules::zone::Zone;
use waybill_store::attention::days::DueFile;
use waybill_store::attention::problems::Problem;

use crate::jobs::JobSummary;
use crate::text::words::counted;

/// The colour of a state. The most alarming one sorts first.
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
    const fn of_facts(facts: StatusFacts) -> Self {
        let Assessment { status, needs_person } = facts.assess();
        let tone = match status {
            DeliveryStatus::Disputed | DeliveryStatus::Refused | DeliveryStatus::Failed | DeliveryStatus::Overdue => {
                Tone::Bad
            }
            DeliveryStatus::Delivered => Tone::Good,
            DeliveryStatus::Closed => Tone::Idle,
            _ if needs_person => Tone::Warn,
            _ => Tone::Busy,
        };
        Self { word: status.name(), tone }
    }

    pub const fn of(state: FileState) -> Self {
        Self::of_facts(StatusFacts::of(state))
    }

    pub const fn of_file(file: &DueFile) -> Self {
        let DueFile { state, awaits_approval, is_refused, .. } = *file;
        Self::of_facts(StatusFacts { awaits_approval, is_refused, ..StatusFacts::of(state) })
    }

    pub const fn of_problem(problem: &Problem, awaits_approval: bool) -> Self {
        Self::of_facts(StatusFacts {
            awaits_approval,
            is_refused: problem.is_refused,
            ..StatusFacts::of(problem.state)
        })
    }

    /// The state of the job's delivery, unless another job has taken its place.
    pub fn of_job(job: &JobSummary) -> Self {
        Self::of_facts(job.status_facts())
    }

    /// What a job's own state, such as `Completed` or `Failed/NotDelivered`, says without the rest of its delivery.
    pub fn of_status(state: &str) -> Option<Self> {
        let name = state.split_once('/').map_or(state, |(name, _)| name);
        Some(Self::of(FileFacts::of_status(name.parse().ok()?).state()))
    }
}

/// What tells a state apart from the others that have the same name.
pub const fn detail(state: FileState) -> Option<&'static str> {
    match state {
        FileState::Rejected => Some("It was rejected."),
        FileState::Planned => Some("It has no job yet."),
        FileState::NothingToSend => Some("It had nothing to send."),
        FileState::Dismissed => Some("It was given up."),
        FileState::Canceled => Some("It was canceled."),
        FileState::Contradicted | FileState::Unknown | FileState::Overdue => None,
        other => general_cause(other),
    }
}

pub fn detail_of_job(job: &JobSummary) -> Option<&'static str> {
    let facts = job.status_facts();
    if facts.is_replaced { Some("Another job replaced it.") } else { detail(facts.state) }
}

/// The text beside the name of a file's state: its detail, and then its cause.
pub fn reason(state: FileState, cause: Option<&str>) -> Option<String> {
    // The causes of these states include their detail.
    let is_included = cause.is_some()
        && matches!(state, FileState::Missing | FileState::Planned | FileState::RowsRefused | FileState::RowsOwed);
    let mut sentences: Vec<_> = detail(state).filter(|_| !is_included).into_iter().chain(cause).collect();
    sentences.dedup();
    (!sentences.is_empty()).then(|| sentences.join(" "))
}

pub const fn label(state: FileState) -> &'static str {
    Badge::of(state).word
}

/// A day has the colour of its worst file.
pub fn tone_of_day(counts: &BTreeMap<FileState, u32>) -> Tone {
    let tone = |state: &FileState| match state {
        FileState::RowsSettled | FileState::NothingToSend => Tone::Good,
        other => Badge::of(*other).tone,
    };
    counts.keys().map(tone).min().unwrap_or(Tone::Idle)
}

/// What can be said of a file whose job says nothing more.
pub(super) const fn general_cause(state: FileState) -> Option<&'static str> {
    match state {
        FileState::Contradicted => Some("New evidence contradicts the recorded outcome."),
        FileState::RowsRefused => Some("The partner has the file, and refused or returned some of its rows."),
        FileState::RowsOwed => Some("Some rows are still owed, and will not be sent until you act."),
        FileState::RowsToFollow => Some("Some rows are still owed, and will go into a later file."),
        FileState::RowsSettled => Some("All its rows were delivered in other files, written off or withdrawn."),
        FileState::Unknown => Some("The partner may or may not have this file."),
        FileState::Missing => Some("No job was created for it."),
        FileState::Overdue => Some("It was not delivered by its deadline."),
        FileState::Replacing => Some("A retry is in progress."),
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

const fn is_to_come(state: FileState) -> bool {
    let Assessment { status, needs_person } = StatusFacts::of(state).assess();
    !needs_person && !matches!(status, DeliveryStatus::Delivered | DeliveryStatus::Closed)
}

/// How many files are in each state.
pub(super) struct Tally<'a>(pub &'a BTreeMap<FileState, u32>);

impl Tally<'_> {
    fn count(&self, states: &[FileState]) -> u32 {
        states.iter().filter_map(|state| self.0.get(state)).sum()
    }

    fn count_if(&self, is_counted: fn(FileState) -> bool) -> u32 {
        self.0.iter().filter(|(state, _)| is_counted(**state)).map(|(_, count)| count).sum()
    }

    pub fn verdict(&self) -> Verdict {
        if self.count_if(FileState::needs_person) > 0 {
            Verdict::WentWrong
        } else if self.count_if(is_to_come) > 0 {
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
        let (wrong, to_come) = (
            self.count_if(FileState::needs_person),
            self.count_if(is_to_come) - self.count(&[FileState::RowsToFollow]),
        );
        let be = |count| if count == 1 { "is" } else { "are" };
        match (all, delivered) {
            (0, _) => return "No file is due.".to_owned(),
            (1, 1) => return "The only file due is delivered.".to_owned(),
            _ if all == delivered => return format!("All {all} files are delivered."),
            _ => {}
        }
        let [unknown, refused, owing] =
            [FileState::Unknown, FileState::RowsRefused, FileState::RowsOwed].map(|state| self.count(&[state]));
        let at_least = if more_to_come { "at least " } else { "" };
        let parts = [
            (wrong - unknown - refused - owing, "", "went wrong".to_owned()),
            (unknown, "", "may have arrived".to_owned()),
            (refused, "", "had rows refused or returned".to_owned()),
            (owing, "", "left rows unsent".to_owned()),
            (delivered, "", format!("{} delivered", be(delivered))),
            (to_come, at_least, format!("{} still to come", be(to_come))),
            (self.count(&[FileState::RowsToFollow]), "", "left rows for a later file".to_owned()),
            (self.count(&[FileState::RowsSettled]), "", "had rows that were later sent or written off".to_owned()),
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
        crate::text::words::sentence(&if said.is_empty() { last } else { format!("{} and {last}", said.join(", ")) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn states_with_one_name_have_different_reasons() {
        let lines = FileState::ALL.map(|state| (label(state), reason(state, general_cause(state))));
        assert_eq!(std::collections::BTreeSet::from(lines).len(), FileState::ALL.len());
        assert_eq!(reason(FileState::Rejected, Some("It is late.")).unwrap(), "It was rejected. It is late.");
    }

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
