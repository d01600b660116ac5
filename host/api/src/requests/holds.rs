//! Letting jobs go on that wait for a person: a small export, or a key that holds up the order.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use waybill_operations::{Action, JobRef, Message, OperationError, jobs};
use waybill_rules::access::AccessRole;
use waybill_store::{self as store};

use super::fields::{Done, Words};
use crate::operation::{Context, Operation, Result};
use crate::route::Route;

/// Let an export leave that is empty or smaller than its contract expects.
///
/// The file is built again, and waits again if it has become smaller. If the job is a scheduled one whose query has
/// changed, this approves the query that is in force instead.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ApproveJob {
    /// The job's delivery key, its id, or the beginning of that.
    pub job: String,
    pub reason: Words,
}

impl Operation for ApproveJob {
    type Answer = Done<JobRef>;
    const ROUTE: Route = Route::post("job.approve", "/jobs/{job}/approvals", AccessRole::Operator);

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let job = released(context, &self.job).await?;
        if !store::scheduled_jobs::approve_queries(&context.pool, &[job.id]).await?.is_empty() {
            return Ok(Done::new("Approved", "It is built with the query that is in force.", job));
        }
        match store::export_sizes::approve(&context.pool, job.id, &context.by()).await? {
            Some(why) => Ok(Done::new(
                "Approved",
                format!("{why} It is built again, and leaves unless it has become smaller."),
                job,
            )),
            None => Err(OperationError::conflict(
                "NotWaiting",
                Message::new("The job does not wait for an approval.").see(Action::Explain(job)),
            )),
        }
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
            Some(serial) if release.given_back => format!(" The next job gets its number, {serial}."),
            Some(serial) => format!(
                " The number {serial} may have reached the partner and is not used again; tell them that it may be missing."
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
