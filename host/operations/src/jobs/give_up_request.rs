//! The request to give a delivery up or to refuse its file, and its result.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use waybill_rules::job::status::Status;
use waybill_rules::verbs::Delivery;
use waybill_store::rows::decisions::RowsDecision;

use super::cancel::CancelRequest;
use crate::action::JobRef;
use crate::explain::Record;

pub struct GiveUpRequest {
    pub rows: Option<RowsDecision>,
    pub dry_run: bool,
    pub role: GivingUpAs,
    pub cancel: CancelRequest,
}

/// The roles of a person who gives a delivery up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GivingUpAs {
    /// An operator closes the delivery.
    Operator,
    /// An approver can only refuse a file that awaits an approval, which leaves the delivery owed.
    Approver,
    Both,
}

impl GivingUpAs {
    /// True if giving up this job is an approver's refusal. A person with both roles acts as an operator by deciding about the rows.
    pub fn refuses(self, found: &Record, rows: Option<RowsDecision>) -> bool {
        self != Self::Operator
            && found.job.status == Status::Queued
            && found.conditions.file_to_approve().is_some()
            && rows.is_none_or(|rows| rows == RowsDecision::Held)
    }
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct GivenUp {
    #[serde(flatten)]
    pub job: JobRef,
    pub dry_run: bool,
    /// Null if the destination does not filter out rows that were already sent.
    pub decision: Option<RowsDecision>,
    /// How many rows the decision is about.
    pub rows: u64,
}

pub(super) fn is_about_refusals(found: &Record, facts: &Delivery) -> bool {
    (found.job.status == Status::Completed || facts.has_only_refusals_left()) && !facts.refused().is_empty()
}
