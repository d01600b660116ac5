//! Letting jobs go on that wait for a person: a file that needs an approval, or a key that holds up the order.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use waybill_operations::{Action, JobRef, Message, OperationError, jobs};
use waybill_rules::access::AccessRole;
use waybill_store::{self as store};

use super::fields::{Done, Words};
use crate::operation::{Context, Operation, Result};
use crate::route::Route;

/// Approve a kept file, a small export, or the changed query of a scheduled job.
///
/// Of a kept file, exactly the approved bytes leave. With `approval = true`, the caller needs the role `approver` and a
/// token or a sign-in, must name the checksum, and must not have created or edited the job. A small export that is not
/// kept is built again, and waits again if it has become smaller. A changed query needs the role `operator`.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ApproveJob {
    /// The job's delivery key, its id, or the beginning of that.
    pub job: String,
    pub reason: Words,
    /// The `checksum_to_approve` of the job's kept files. If anything else waits, nothing is approved.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checksum: Option<String>,
}

impl Operation for ApproveJob {
    type Answer = Done<JobRef>;
    const ROUTE: Route = Route {
        other_role: Some(AccessRole::Approver),
        ..Route::post("job.approve", "/jobs/{job}/approvals", AccessRole::Operator)
    };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let job = context.job(&self.job).await?;
        let request = jobs::ApprovalRequest {
            by: context.by(),
            is_identified: context.caller.is_identified,
            is_approver: context.has_role(AccessRole::Approver),
            is_operator: context.has_role(AccessRole::Operator),
            checksum: self.checksum,
        };
        Ok(Done::new("Approved", Box::pin(jobs::approve(&context.pool, job, &request)).await?, job))
    }
}

/// Let later jobs pass one that ended without a delivery.
///
/// It can then no longer be replaced. Its serial number goes to the next job, unless a file with it may have arrived.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ReleaseTurn {
    /// The job's delivery key, its id, or the beginning of that.
    pub job: String,
    pub reason: Words,
}

impl Operation for ReleaseTurn {
    type Answer = Done<JobRef>;
    const ROUTE: Route = Route::post("job.release", "/jobs/{job}/releases", AccessRole::Operator);

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let job = released(context, &self.job).await?;
        let release = store::order::release_turn(&context.pool, job.id, &context.by()).await?;
        if !release.released {
            let text = "Only a key that has ended without a delivery, and holds up later jobs, can be released.";
            return Err(OperationError::conflict("NotBlocking", Message::new(text).see(Action::Explain(job))));
        }
        let number = match release.serial {
            None => String::new(),
            Some(serial) if release.given_back && release.has_periods => {
                format!(" Its number, {serial}, goes to the next job, unless the counter starts again before that.")
            }
            Some(serial) if release.given_back => format!(" The next job gets its number, {serial}."),
            Some(serial) => format!(
                " The number {serial} is not used again, because the partner may have a file with that number or a later one. Tell them that it may be missing."
            ),
        };
        Ok(Done::new("Released", format!("Later jobs go on, and this one can no longer be replaced.{number}"), job))
    }
}

/// Resolves the job, and refuses one that is held back after a restore.
async fn released(context: &Context, typed: &str) -> Result<JobRef> {
    let job = jobs::find(&context.pool, context.job(typed).await?).await?;
    jobs::require_released(&context.pool, &job).await?;
    Ok(JobRef::from(&job))
}
