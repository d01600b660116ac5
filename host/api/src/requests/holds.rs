//! Requests that unblock jobs which wait for a person: approving a file, giving up a delivery, and letting later jobs
//! pass an undelivered one in the delivery order.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use waybill_operations::jobs::give_up::{self, GivenUp};
use waybill_operations::{Action, JobRef, Message, OperationError, jobs};
use waybill_rules::access::AccessRole;
use waybill_rules::verbs::{self, GivingUpAs, RowsDecision};
use waybill_store::{self as store};

use super::fields::{Done, Words};
use super::rows::ReleaseRows;
use crate::authorize::require_role;
use crate::operation::{Context, Operation, Result};
use crate::route::Route;

/// Approve a stored file, a small export, or the changed query of a scheduled job.
///
/// A stored file is sent exactly as approved. With `approval = true`, the caller needs the role `approver` and a token
/// or a sign-in, must give the checksum, and must not have created or edited the job. A small export that is not stored
/// is built again, and needs another approval if it has become smaller. A changed query needs the role `operator`.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ApproveJob {
    /// The job's delivery key, id or id prefix.
    pub job: String,
    pub reason: Words,
    /// The `checksum_to_approve` of the job's stored files. If it does not match, nothing is approved.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checksum: Option<String>,
}

impl Operation for ApproveJob {
    type Answer = Done<JobRef>;
    const ROUTE: Route = Route {
        other_role: Some(AccessRole::Approver),
        // Only the latest job of a delivery can wait for an approval.
        changes_latest_job: true,
        ..Route::post("job.approve", "/jobs/{job}/approvals", AccessRole::Operator)
    };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let job = context.job(&self.job).await?;
        let request = jobs::ApprovalRequest {
            by: context.by(),
            is_identified: context.caller.is_identified,
            token: context.caller.token,
            is_approver: context.has_role(AccessRole::Approver),
            is_operator: context.has_role(AccessRole::Operator),
            checksum: self.checksum,
        };
        Ok(Done::new("Approved", Box::pin(jobs::approve(&context.pool, job, &request)).await?, job))
    }
}

/// Abandon a delivery, and unblock later ones.
///
/// This cancels its open jobs and closes its problem. An approver can use it to refuse a file that needs approval,
/// which puts the file's rows on hold.
///
/// Unlike `actions/give-up`, it covers only the first of these groups that has any rows: those that the partner has
/// refused, those that need a person, and those that wait for a later file.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GiveUpJob {
    /// The job's delivery key, id or id prefix.
    pub job: String,
    /// What happens to the delivery's rows. Required if the query sends each row only once, or only when the row
    /// changes.
    pub rows: Option<RowsDecision>,
    pub reason: Words,
    /// Only show what would happen.
    #[serde(default)]
    pub dry_run: bool,
}

impl Operation for GiveUpJob {
    type Answer = Done<GivenUp>;
    const ROUTE: Route = Route {
        other_role: Some(AccessRole::Approver),
        ..Route::post("job.give_up", "/jobs/{job}/give-up", AccessRole::Operator)
    };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let (job, asked) = (context.job(&self.job).await?, giving_up(context, self.rows)?);
        Ok(done(Box::pin(give_up::first_group(&context.pool, job, asked, self.by(context).as_ref())).await?))
    }
}

impl GiveUpJob {
    /// Who gives the delivery up, and why. `None` for a dry run.
    pub(crate) fn by(&self, context: &Context) -> Option<jobs::CancelRequest> {
        (!self.dry_run).then(|| jobs::CancelRequest {
            id: uuid::Uuid::new_v4(),
            by: context.by(),
            reason: Some(self.reason.0.clone()),
            origin: context.caller.origin.clone(),
            logged_as: context.caller.request_id.clone(),
        })
    }
}

pub(crate) fn done((given_up, sentence): (GivenUp, String)) -> Done<GivenUp> {
    Done::new(if given_up.dry_run { "DryRun" } else { "GivenUp" }, sentence, given_up)
}

/// What the caller asks for with this decision. An admin has every role, and gives up a delivery as an operator does.
pub(crate) fn giving_up(context: &Context, rows: Option<RowsDecision>) -> Result<verbs::GiveUp> {
    if rows == Some(RowsDecision::AllOwed) {
        require_role(&ReleaseRows::ROUTE, &context.caller, Some(context.tenant))?;
    }
    let role = if !context.has_role(AccessRole::Operator) {
        GivingUpAs::Approver
    } else if context.has_role(AccessRole::Approver) && !context.has_role(AccessRole::Admin) {
        GivingUpAs::Both
    } else {
        GivingUpAs::Operator
    };
    Ok(verbs::GiveUp { rows, role, ..verbs::GiveUp::default() })
}

/// Unblock the jobs that are waiting behind an undelivered job.
///
/// That job can then no longer be retried. Its serial number goes to the next job, unless a file with that number may
/// have arrived.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ReleasePosition {
    /// The job's delivery key, id or id prefix.
    pub job: String,
    pub reason: Words,
}

impl Operation for ReleasePosition {
    type Answer = Done<JobRef>;
    const ROUTE: Route = Route::post("job.release", "/jobs/{job}/releases", AccessRole::Operator);

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let job = released(context, &self.job).await?;
        let Some(serial) = store::order::release_position(&context.pool, job.id, &context.by()).await? else {
            let text = "This applies only to a job that ended without being delivered and is blocking later jobs.";
            return Err(OperationError::conflict("NotBlocking", Message::new(text).see(Action::Explain(job))));
        };
        let number = give_up::serial_after(serial);
        Ok(Done::new(
            "Released",
            format!("Later jobs can continue, and this one can no longer be retried.{number}"),
            job,
        ))
    }
}

/// Resolves the job, and refuses one that is in recovery mode or whose rows need a decision.
async fn released(context: &Context, typed: &str) -> Result<JobRef> {
    let job = jobs::find(&context.pool, context.job(typed).await?).await?;
    jobs::require_not_in_recovery_mode(&context.pool, &job).await?;
    if let Some(why) = give_up::undecided_rows(&context.pool, &job).await? {
        return Err(OperationError::conflict("RowsOwed", why));
    }
    Ok(JobRef::from(&job))
}
