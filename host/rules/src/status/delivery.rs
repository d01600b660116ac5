//! Which of eleven statuses people see for a delivery, and whether it needs a person.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The state of a file, with all the jobs of its delivery key taken together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum FileState {
    /// The partner refused it, or other evidence speaks against its recorded outcome.
    Contradicted,
    /// It was delivered, and the partner refused some of its rows.
    RowsRefused,
    /// It has ended, and rows that it found are not sent until a person acts.
    RowsOwed,
    /// It may or may not have arrived.
    Unknown,
    Failed,
    /// A rule kept it from being sent.
    Rejected,
    /// It was due, and no job was created for it.
    Missing,
    /// It is on its way, and has missed its deadline.
    Overdue,
    /// It was not delivered, and a person's replacement is on its way.
    Replacing,
    Sending,
    /// Its job is queued, or an automatic retry will replace its job.
    Waiting,
    /// It will be due, and has no job yet.
    Planned,
    /// It has ended, and rows that it found go into a later file.
    RowsToFollow,
    Delivered,
    /// It failed or was refused, and each of its rows has since arrived in another file or been written off.
    RowsSettled,
    NothingToSend,
    /// A person has said that nobody needs to act on it.
    Dismissed,
    Canceled,
}

impl FileState {
    pub const ALL: [Self; 18] = [
        Self::Contradicted,
        Self::RowsRefused,
        Self::RowsOwed,
        Self::Unknown,
        Self::Failed,
        Self::Rejected,
        Self::Missing,
        Self::Overdue,
        Self::Replacing,
        Self::Sending,
        Self::Waiting,
        Self::Planned,
        Self::RowsToFollow,
        Self::Delivered,
        Self::RowsSettled,
        Self::NothingToSend,
        Self::Dismissed,
        Self::Canceled,
    ];

    /// Its name in the database and in JSON.
    pub fn code(self) -> String {
        serde_json::json!(self).as_str().unwrap_or_default().to_owned()
    }

    /// True if a delivery in this state needs a person even without an approval to give.
    pub const fn needs_person(self) -> bool {
        StatusFacts::of(self).assess().needs_person
    }
}

/// What every list calls a delivery. The most urgent comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum DeliveryStatus {
    Disputed,
    /// It has arrived, and the partner has refused all of it.
    Refused,
    Failed,
    Overdue,
    OutcomeUnknown,
    /// It has ended, and some of its rows are refused or still owed.
    Incomplete,
    NeedsApproval,
    Sending,
    Waiting,
    Delivered,
    /// It has ended without a complete delivery, and nothing more will be sent for it.
    Closed,
}

impl DeliveryStatus {
    pub const ALL: [Self; 11] = [
        Self::Disputed,
        Self::Refused,
        Self::Failed,
        Self::Overdue,
        Self::OutcomeUnknown,
        Self::Incomplete,
        Self::NeedsApproval,
        Self::Sending,
        Self::Waiting,
        Self::Delivered,
        Self::Closed,
    ];

    /// Its name in the database and in JSON.
    pub fn code(self) -> String {
        serde_json::json!(self).as_str().unwrap_or_default().to_owned()
    }

    pub const fn name(self) -> &'static str {
        match self {
            Self::Disputed => "Disputed",
            Self::Refused => "Refused",
            Self::Failed => "Failed",
            Self::Overdue => "Overdue",
            Self::OutcomeUnknown => "Outcome unknown",
            Self::Incomplete => "Incomplete",
            Self::NeedsApproval => "Needs approval",
            Self::Sending => "Sending",
            Self::Waiting => "Waiting",
            Self::Delivered => "Delivered",
            Self::Closed => "Closed",
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub struct StatusFacts {
    pub state: FileState,
    pub awaits_approval: bool,
    /// The facts are those of one job, and another job of the delivery has taken its place.
    pub is_replaced: bool,
    /// The partner has refused the delivered file, and has said nothing to the contrary.
    pub is_refused: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Assessment {
    pub status: DeliveryStatus,
    pub needs_person: bool,
}

impl StatusFacts {
    pub const fn of(state: FileState) -> Self {
        Self { state, awaits_approval: false, is_replaced: false, is_refused: false }
    }

    pub const fn assess(self) -> Assessment {
        let (status, needs_person) = match self.state {
            FileState::Failed | FileState::Rejected if self.is_replaced => (DeliveryStatus::Closed, false),
            FileState::Waiting | FileState::Replacing if self.awaits_approval => (DeliveryStatus::NeedsApproval, true),
            FileState::Contradicted if self.is_refused => (DeliveryStatus::Refused, true),
            FileState::Contradicted => (DeliveryStatus::Disputed, true),
            FileState::Failed | FileState::Rejected => (DeliveryStatus::Failed, true),
            FileState::Missing | FileState::Overdue => (DeliveryStatus::Overdue, true),
            FileState::Unknown => (DeliveryStatus::OutcomeUnknown, true),
            FileState::RowsRefused | FileState::RowsOwed => (DeliveryStatus::Incomplete, true),
            FileState::RowsToFollow => (DeliveryStatus::Incomplete, false),
            // A failure stays a problem until its retry has arrived.
            FileState::Replacing => (DeliveryStatus::Waiting, true),
            FileState::Waiting | FileState::Planned => (DeliveryStatus::Waiting, false),
            FileState::Sending => (DeliveryStatus::Sending, false),
            FileState::Delivered => (DeliveryStatus::Delivered, false),
            FileState::RowsSettled | FileState::NothingToSend | FileState::Dismissed | FileState::Canceled => {
                (DeliveryStatus::Closed, false)
            }
        };
        Assessment { status, needs_person }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(facts: StatusFacts) -> (String, &'static str, bool) {
        (facts.state.code(), facts.assess().status.name(), facts.assess().needs_person)
    }

    #[test]
    fn each_code_has_a_status() {
        let expected = [
            ("contradicted", "Disputed", true),
            ("rows_refused", "Incomplete", true),
            ("rows_owed", "Incomplete", true),
            ("unknown", "Outcome unknown", true),
            ("failed", "Failed", true),
            ("rejected", "Failed", true),
            ("missing", "Overdue", true),
            ("overdue", "Overdue", true),
            ("replacing", "Waiting", true),
            ("sending", "Sending", false),
            ("waiting", "Waiting", false),
            ("planned", "Waiting", false),
            ("rows_to_follow", "Incomplete", false),
            ("delivered", "Delivered", false),
            ("rows_settled", "Closed", false),
            ("nothing_to_send", "Closed", false),
            ("dismissed", "Closed", false),
            ("canceled", "Closed", false),
        ];
        assert_eq!(
            FileState::ALL.map(StatusFacts::of).map(shown),
            expected.map(|(code, name, needs_person)| (code.to_owned(), name, needs_person))
        );
    }

    #[test]
    fn each_further_fact_changes_only_the_states_that_it_is_about() {
        let changed = |awaits_approval, is_replaced, is_refused| {
            let all =
                FileState::ALL.into_iter().map(|state| StatusFacts { state, awaits_approval, is_replaced, is_refused });
            all.filter(|facts| facts.assess() != StatusFacts::of(facts.state).assess()).map(shown).collect::<Vec<_>>()
        };
        assert_eq!(
            changed(true, false, false),
            ["replacing", "waiting"].map(|code| (code.to_owned(), "Needs approval", true))
        );
        assert_eq!(changed(false, false, true), [("contradicted".to_owned(), "Refused", true)]);
        assert_eq!(changed(false, true, false), ["failed", "rejected"].map(|code| (code.to_owned(), "Closed", false)));
    }
}
