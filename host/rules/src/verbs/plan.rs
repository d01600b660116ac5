//! The plan of a verb: the steps that it would take, the rows that they affect, and what it would leave out and why.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::closing::Closing;
use super::rows::Rows;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Plan {
    pub steps: Vec<Step>,
    /// The rows that would be sent, now or with the next file.
    pub sent: Rows,
    pub written_off: Rows,
    pub held: Rows,
    /// The rows to be sent whose file the partner had accepted before it refused it.
    pub once_accepted: Rows,
    /// How many of the rows to be sent the partner has refused as duplicates.
    #[serde(default)]
    pub duplicates: u64,
    /// How many of them the bank has returned.
    #[serde(default)]
    pub returns: u64,
    /// The written-off rows that a later file would otherwise send, for example after a retry. If there are any, the
    /// request needs `confirm`.
    #[serde(default)]
    pub retried: Rows,
    /// The rows that an earlier retry has made due, and that this plan leaves so.
    pub still_owed: Rows,
    /// The files that the partner has of a set that is given up.
    #[serde(default)]
    pub delivered_files: Vec<String>,
    /// The rows in those files that the partner has not answered, and that this plan does not send again.
    #[serde(default)]
    pub unconfirmed: Rows,
    /// How many further copies of the file were sent or requested before.
    pub earlier_copies: u64,
    /// The name under which a copy is sent, if the person has chosen one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name_of_copy: Option<String>,
    /// How many waiting jobs could go on.
    pub unblocked_jobs: u64,
    /// Rows would wait for the next file, and no schedule is going to create one.
    pub needs_run: bool,
    /// The other files of the set or run that need a decision of their own.
    pub left_out: Vec<LeftOut>,
    /// The run has more pieces than one request takes, so the request must be repeated.
    pub has_more: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "PlannedStep")]
pub struct Step {
    pub effect: Effect,
    /// The id of a job or a destination.
    pub subject: Uuid,
    /// Its delivery key or name.
    pub name: String,
    pub rows: Rows,
    /// What the step writes, if it is one of a give-up that ends a delivery or decides about rows.
    #[serde(skip)]
    pub closing: Option<Closing>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Effect {
    SendKeptFile,
    BuildAgain,
    /// A file that was not approved is built again under its delivery key, for a new approval.
    BuildForApproval,
    SendRowsOfRefusedFile,
    SendRefusedRows,
    SendCopy,
    /// The rows of a delivered file go into the next file, with the values that they have then.
    SendRowsAgain,
    RecordDelivered,
    RecordNotDelivered,
    /// The delivery ends, and its rows, if it has any, go into the next file.
    GiveUp,
    WriteOff,
    /// The selected rows are written off, and the rest of the delivery stays as it is.
    WriteOffRows,
    Hold,
    CloseProblem,
    LetOthersPass,
    Check,
    Resume,
    Enable,
    KeepLedger,
    /// The rows of the step are those that the ledger forgets.
    ResetLedger,
    /// Rows that were written off, skipped or on hold are forgotten with the ledger.
    ForgetWriteOffs,
    ConfirmLedger,
    RecordLastRun,
    ApproveQuery,
    AllowOverlap,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LeftOut {
    pub name: String,
    pub why: Obstacle,
}

/// Why a verb does nothing with a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Obstacle {
    Retired,
    OutcomeUnknown,
    /// The outcome is unknown, and later jobs wait for it.
    UnknownAndBlocking,
    Delivered,
    UnderWay,
    NotReplaceable,
    BeforeLoss,
    NameUsed,
    RefusedSiblings,
    RowsUndecided,
    AlreadyRecorded,
    OppositeRecorded,
    RecoveryMode,
    OnlyRefusal,
    HasPieces,
    RefusedManifest,
    SetPurged,
    SetBeforeLoss,
    PartOfOpenSet,
    NothingOwed,
    RefusalNotListed,
    RowsWithdrawn,
    RowsRefused,
    RowsUnknown,
    RowsInLaterFile,
    RowsRetried,
    Purged,
    PartlyAccepted,
    CannotBeRebuilt,
    Barred,
    NeedsDecision,
    CannotOverwrite,
    FileStillThere,
    NotFailed,
    SlotTaken,
    NoAttempt,
    NotEnded,
    NothingSent,
    NeverAuthorized,
    NeverPublished,
    AlreadyCorrected,
    OtherRetryCounts,
    CopyOpen,
    ReadDifferently,
    RowsRepeatAcceptedRows,
    OtherCopy,
    LossNotAccepted,
    CopyRepeatsAcceptedRows,
    CopyRepeatsDecidedRows,
    NotDelivered,
    NotKept,
    /// A newer version of one of the file's rows has been sent since.
    CopyOutdated,
    /// A resend of the file has arrived or may still arrive, and the partner has not refused it.
    CopyCounts,
    RowsNotResendable,
}

/// Why there is no plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Refused {
    pub why: Obstacle,
    /// The job of the file that cannot be replaced. `None` if the obstacle is about the delivery as a whole.
    pub file: Option<Uuid>,
}

impl Obstacle {
    /// The first of these obstacles that applies.
    pub(super) fn first_of(reasons: impl IntoIterator<Item = (bool, Self)>) -> Option<Self> {
        reasons.into_iter().find_map(|(applies, why)| applies.then_some(why))
    }
}

impl From<Obstacle> for Refused {
    fn from(why: Obstacle) -> Self {
        Self { why, file: None }
    }
}

impl Effect {
    pub const fn creates_job(self) -> bool {
        matches!(self, Self::SendKeptFile | Self::BuildAgain | Self::BuildForApproval | Self::SendCopy)
    }

    /// True if the step's rows go into whichever file comes next.
    pub const fn awaits_next_file(self) -> bool {
        matches!(self, Self::SendRowsOfRefusedFile | Self::SendRefusedRows | Self::SendRowsAgain | Self::GiveUp)
    }

    const fn sends(self) -> bool {
        self.creates_job() || self.awaits_next_file() || matches!(self, Self::ResetLedger | Self::ForgetWriteOffs)
    }
}

impl Plan {
    pub fn of(steps: Vec<Step>) -> Self {
        let total = |wanted: fn(Effect) -> bool| {
            steps.iter().filter(|step| wanted(step.effect)).map(|step| step.rows.clone()).sum()
        };
        Self {
            sent: total(Effect::sends),
            written_off: total(|effect| matches!(effect, Effect::WriteOff | Effect::WriteOffRows)),
            held: total(|effect| effect == Effect::Hold),
            steps,
            ..Self::default()
        }
    }

    pub fn has(&self, effect: Effect) -> bool {
        self.steps.iter().any(|step| step.effect == effect)
    }
}
