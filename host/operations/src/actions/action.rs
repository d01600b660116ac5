//! The actions that a person can ask Waybill for. Each carries the arguments that are already known.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_rules::job::model::Job;
use waybill_rules::verbs::RowsDecision;

/// A job of a tenant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct JobRef {
    pub tenant: Uuid,
    #[serde(rename = "job")]
    pub id: Uuid,
}

impl From<&Job> for JobRef {
    fn from(job: &Job) -> Self {
        Self { tenant: job.tenant, id: job.id }
    }
}

/// What a person records about a delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    Completed,
    NotDelivered,
}

/// An operation that is offered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Action {
    Show(JobRef),
    Explain(JobRef),
    Watch(JobRef),
    Look(JobRef),
    Cancel(JobRef),
    /// Says that nobody needs to act on a file that was not delivered.
    Dismiss(JobRef),
    /// Abandons a delivery, so that nothing more of it is sent and it blocks no later one.
    GiveUp {
        #[serde(flatten)]
        job: JobRef,
        /// The person must say what becomes of its rows.
        has_rows: bool,
        /// The decisions about its rows that are possible.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        choices: Vec<RowsDecision>,
    },
    /// Sends what was refused or not delivered in a set or a run, or builds a file again that was not approved.
    Retry(JobRef),
    /// Marks all rows of a job's file to be sent again.
    ReleaseRows {
        #[serde(flatten)]
        job: JobRef,
        destination: Uuid,
    },
    /// Says whether the ledger still applies after a change of the receiver or the source.
    AnswerQuestion {
        tenant: Uuid,
        destination: Uuid,
    },
    /// Confirms that the ledger has every row that the partner has.
    ConfirmLedger {
        tenant: Uuid,
        destination: Uuid,
    },
    /// Sends the next file of a destination now.
    RunNow {
        tenant: Uuid,
        destination: Uuid,
    },
    ListOwedRows {
        tenant: Uuid,
        destination: Uuid,
    },
    /// Allows a kept file or a small export to be sent, or a scheduled job to use a changed query.
    Approve {
        #[serde(flatten)]
        job: JobRef,
        /// The checksum of the kept file, or of the set, that waits.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        checksum: Option<String>,
        /// Only a second person can approve it, with a token or a sign-in.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        by_second_person: bool,
    },
    /// Unblocks the jobs that wait behind this one in the delivery order.
    #[serde(rename = "release_turn")]
    ReleasePosition {
        #[serde(flatten)]
        job: JobRef,
        /// The outcome is unknown, and stays so.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_unknown: bool,
    },
    /// Declares that the file which this job failed on is ours to replace.
    Adopt(JobRef),
    /// Sends the kept bytes of a delivered file once more.
    Resend(JobRef),
    /// Sends the rows of a delivered file once more, with the values that they have now.
    ResendRows(JobRef),
    /// Marks exactly those rows of a job's file to be sent again that the partner has refused.
    ReleaseRefusedRows {
        #[serde(flatten)]
        job: JobRef,
        destination: Uuid,
    },
    /// Removes the start time of this version.
    StartNow {
        #[serde(flatten)]
        job: JobRef,
        version: i32,
    },
    Edit {
        #[serde(flatten)]
        job: JobRef,
        version: i32,
    },
    Reconcile {
        #[serde(flatten)]
        job: JobRef,
        attempt: Option<Uuid>,
        outcome: Outcome,
    },
    Correct {
        #[serde(flatten)]
        job: JobRef,
        attempt: Option<Uuid>,
        to: Outcome,
        /// The partner has refused the whole file, so the correction overrides no guard.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_refused: bool,
    },
    /// `file_removed`: with the statement that the partner removed the file that was last seen.
    Replace {
        #[serde(flatten)]
        job: JobRef,
        file_removed: bool,
        /// The outcome is unknown, so the partner may get the file twice.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_unknown: bool,
    },
    Create {
        tenant: Uuid,
        destination: Option<Uuid>,
        needs_scope: bool,
        needs_key: bool,
    },
    ListJobs {
        tenant: Uuid,
    },
    ListDestinations {
        tenant: Uuid,
    },
    CheckServer {
        tenant: Uuid,
        destination: Uuid,
    },
    EnableDestination {
        tenant: Uuid,
        destination: Uuid,
    },
    ResumeDestination {
        tenant: Uuid,
        destination: Uuid,
    },
    /// Accepts the data loss of a restored database, which unblocks the jobs in recovery mode.
    AcceptLoss,
}

/// Something that a person gives to an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Input {
    Tenant,
    Destination,
    Scope,
    DeliveryKey,
    IdempotencyKey,
    RequestId,
    Reason,
    Evidence,
    RecordedOutcome,
    CannotUpload,
    OverwriteAgreement,
    FileRemoved,
    Checksum,
    /// What becomes of the rows of a delivery that is given up.
    Rows,
    /// The person's confirmation that they want to proceed despite a warning.
    Anyway,
    /// The name of one file of a set.
    FileOfSet,
    DryRun,
    /// The code that a dry run has returned.
    PlanCode,
    /// The keys of single rows.
    Keys,
    BuildAnew,
    /// The person's name, for the record.
    Actor,
}

impl Action {
    pub const fn is_retry(&self) -> bool {
        matches!(
            self,
            Self::Retry(_)
                | Self::ReleaseRows { .. }
                | Self::ReleaseRefusedRows { .. }
                | Self::Replace { is_unknown: false, .. }
        )
    }

    /// The tenant and the destination that its command names. A job's id needs neither.
    pub(super) const fn place(&self) -> Option<(Uuid, Option<Uuid>)> {
        match *self {
            Self::AnswerQuestion { tenant, destination }
            | Self::ConfirmLedger { tenant, destination }
            | Self::RunNow { tenant, destination }
            | Self::ListOwedRows { tenant, destination }
            | Self::CheckServer { tenant, destination }
            | Self::EnableDestination { tenant, destination }
            | Self::ResumeDestination { tenant, destination } => Some((tenant, Some(destination))),
            Self::Create { tenant, destination, .. } => Some((tenant, destination)),
            Self::ListJobs { tenant } | Self::ListDestinations { tenant } => Some((tenant, None)),
            _ => None,
        }
    }

    /// The inputs that the person must still supply.
    pub fn asks_for(&self) -> Vec<Input> {
        match self {
            Self::Show(_)
            | Self::Explain(_)
            | Self::Watch(_)
            | Self::ListJobs { .. }
            | Self::ListDestinations { .. }
            | Self::AcceptLoss => Vec::new(),
            Self::GiveUp { has_rows: true, .. } => vec![Input::Rows, Input::Reason, Input::Actor],
            Self::ListOwedRows { .. }
            | Self::RunNow { .. }
            | Self::Look(_)
            | Self::StartNow { .. }
            | Self::ResumeDestination { .. }
            | Self::CheckServer { .. } => {
                vec![Input::Actor]
            }
            Self::Approve { by_second_person: true, .. } => vec![Input::Reason],
            Self::Edit { .. } => vec![Input::Scope, Input::Actor],
            Self::Cancel(_)
            | Self::Dismiss(_)
            | Self::AnswerQuestion { .. }
            | Self::GiveUp { .. }
            | Self::ReleaseRows { .. }
            | Self::Approve { .. }
            | Self::ConfirmLedger { .. }
            | Self::ReleasePosition { .. }
            | Self::Adopt(_)
            | Self::Retry(_)
            | Self::Resend(_)
            | Self::ResendRows(_)
            | Self::ReleaseRefusedRows { .. }
            | Self::Replace { .. }
            | Self::EnableDestination { .. } => {
                vec![Input::Reason, Input::Actor]
            }
            Self::Reconcile { .. } | Self::Correct { .. } => vec![Input::Reason, Input::Evidence, Input::Actor],
            Self::Create { destination, needs_scope, needs_key, .. } => {
                let open = [
                    (destination.is_none(), Input::Destination),
                    (*needs_scope, Input::Scope),
                    (*needs_key, Input::DeliveryKey),
                ];
                open.into_iter().filter_map(|(needed, input)| needed.then_some(input)).chain([Input::Actor]).collect()
            }
        }
    }
}
