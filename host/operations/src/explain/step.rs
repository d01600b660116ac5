//! A step that a person can take: when it is right, what it is, and what follows from it.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::actions::action::Action;
use crate::actions::command_line;
use crate::actions::names::Names;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    /// What the person must know to be true, because Waybill cannot know it.
    pub condition: Option<Condition>,
    /// What to do, in whole sentences.
    pub instruction: String,
    pub consequences: Vec<Consequence>,
    /// None if it is done outside Waybill.
    pub action: Option<Action>,
    /// A sentence about further commands, which only a terminal shows.
    pub hint: Option<String>,
}

impl Step {
    pub(super) fn new(action: Action, instruction: &str) -> Self {
        Self { action: Some(action), ..Self::elsewhere(instruction) }
    }

    pub(super) fn elsewhere(instruction: &str) -> Self {
        Self {
            condition: None,
            instruction: instruction.to_owned(),
            consequences: Vec::new(),
            action: None,
            hint: None,
        }
    }

    pub(super) fn when(self, condition: Condition) -> Self {
        Self { condition: Some(condition), ..self }
    }

    pub(super) fn then(mut self, consequence: impl Into<Option<Consequence>>) -> Self {
        self.consequences.extend(consequence.into());
        self
    }

    pub(super) fn with_hint(self, hint: Option<impl Into<String>>) -> Self {
        Self { hint: hint.map(Into::into), ..self }
    }

    /// Condition, instruction and consequences as one text.
    pub fn sentence(&self) -> String {
        let start = match self.condition.zip(self.instruction.split_at_checked(1)) {
            Some((condition, (first, rest))) => format!("{} {}{rest}", condition.clause(), first.to_lowercase()),
            None => self.instruction.clone(),
        };
        self.consequences.iter().fold(start, |text, consequence| text + " " + consequence.sentence())
    }
}

/// A step that is possible now. One without an action is done outside Waybill.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct OfferedStep {
    /// Condition, instruction and consequences in words.
    pub means: String,
    pub condition: Option<Condition>,
    pub consequences: Vec<Consequence>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub action: Option<Action>,
    /// The action in a terminal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    /// A sentence about further commands.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
    /// The action's method and path.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request: Option<String>,
    /// The action as a request, if it is one of the verbs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verb: Option<crate::actions::http::VerbRequest>,
    /// What the person has to add.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub asks_for: Option<Vec<crate::actions::action::Input>>,
}

impl OfferedStep {
    pub(super) fn new(step: Step, names: &Names) -> Self {
        Self {
            means: step.sentence(),
            command: step.action.as_ref().map(|action| command_line::command_with(action, names)),
            request: step.action.as_ref().map(crate::actions::http::request),
            asks_for: step.action.as_ref().map(Action::asks_for),
            verb: step.action.as_ref().and_then(crate::actions::http::verb_request),
            hint: step.hint,
            condition: step.condition,
            consequences: step.consequences,
            action: step.action,
        }
    }
}

/// When a step is the right one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Condition {
    PartnerHasFile,
    PartnerLacksFile,
    RefusedAndClosed,
    Refused,
    AcceptedAfterAll,
    PartnerAnswered,
    PartnerMissesFile,
    ShownNotDelivered,
    ShownDelivered,
    FileRemoved,
    PreviousStepDone,
    StillNeeded,
    AnotherScopeWanted,
    NotProcessed,
}

impl Condition {
    /// The beginning of a sentence that the instruction ends.
    pub const fn clause(self) -> &'static str {
        match self {
            Self::PartnerHasFile => "If they have the file,",
            Self::PartnerLacksFile => "If they do not have it, and this attempt can no longer deliver it,",
            Self::RefusedAndClosed => "They refused it, and this attempt can no longer deliver it:",
            Self::Refused => "They refused it:",
            Self::AcceptedAfterAll => "Only if they accepted it after all:",
            Self::PartnerAnswered => "If the partner has answered,",
            Self::PartnerMissesFile => "If the partner says that they do not have it,",
            Self::ShownNotDelivered => "Only if the partner shows that they do not have the file:",
            Self::ShownDelivered => "Only if the partner shows that they have this job's file:",
            Self::FileRemoved => "If they have removed it,",
            Self::PreviousStepDone => "After that,",
            Self::StillNeeded => "If the export is still needed,",
            Self::AnotherScopeWanted => "To use a different scope,",
            Self::NotProcessed => "Only if the partner confirms that they have not processed it:",
        }
    }
}

/// What follows from a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Consequence {
    EndsCompleted,
    EndsNotDelivered,
    CorrectedOnce,
    EndsStopped,
    StopsIfInTime,
    CanceledUnlessClaimed,
    NewVersion,
    JobsTriedAgain,
    SettledIfProven,
    OverwritesNothing,
    MayArriveTwice,
    TwiceIfRecordWrong,
    FirstSending,
    SameScope,
    SendsKeptFile,
    BuiltAnew,
    OnlyWhileCurrent,
}

impl Consequence {
    pub const fn sentence(self) -> &'static str {
        match self {
            Self::EndsCompleted => "The job ends as delivered. This is final; a mistake can be corrected only once.",
            Self::EndsNotDelivered => "The job ends as failed. This is final; a mistake can be corrected only once.",
            Self::CorrectedOnce => "You can do this only once. No file is sent or removed.",
            Self::EndsStopped => "The job stops as soon as Waybill processes the request.",
            Self::StopsIfInTime => {
                "This works only until sending starts. The response tells you whether it was in time."
            }
            Self::CanceledUnlessClaimed => "If the job starts first, the response tells you what happened instead.",
            Self::NewVersion => "The job then runs with the new values.",
            Self::JobsTriedAgain => "Its jobs are tried again.",
            Self::SettledIfProven => "If the check finds proof, the outcome is settled automatically.",
            Self::OverwritesNothing => "It overwrites nothing without the partner's agreement.",
            Self::MayArriveTwice => {
                "Do this only if a second copy does no harm: if the first file arrived, or still arrives, the partner has it twice."
            }
            Self::TwiceIfRecordWrong => {
                "If the recorded outcome is wrong and the first file did arrive, the partner has it twice."
            }
            Self::SendsKeptFile => "The stored copy of the file is sent unchanged.",
            Self::BuiltAnew => "The file is rebuilt from current data, so it may differ from the original.",
            Self::OnlyWhileCurrent => "This is possible only until a newer version of one of its rows is sent.",
            Self::FirstSending => "The original was never sent.",
            Self::SameScope => "The retry uses the same parameters, so if they caused the failure, it fails too.",
        }
    }
}
