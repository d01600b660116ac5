//! Letting jobs go on that wait for a person: a small export, a key that holds up the order, a counter after a restore.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_operations::{Action, JobRef, Message, OperationError, destinations, jobs};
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
    /// The job's id, or its beginning.
    pub job: String,
    pub reason: Words,
}

impl Operation for ApproveJob {
    type Answer = Done<JobRef>;
    const ROUTE: Route = Route::post("job.approve", "/jobs/{job}/approvals", AccessRole::Operator);

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let job = JobRef::from(&jobs::find(&context.pool, context.job(&self.job).await?).await?);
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
    /// The job's id, or its beginning.
    pub job: String,
    pub reason: Words,
}

impl Operation for ReleaseTurn {
    type Answer = Done<JobRef>;
    const ROUTE: Route = Route::post("job.release", "/jobs/{job}/releases", AccessRole::Operator);

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let job = JobRef::from(&jobs::find(&context.pool, context.job(&self.job).await?).await?);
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

/// Show a destination's serial numbers.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ShowSerial {
    /// The destination's name or id.
    pub destination: String,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct SerialCounter {
    pub destination: Uuid,
    pub last: Option<i64>,
    pub next: i64,
}

impl Operation for ShowSerial {
    type Answer = Done<SerialCounter>;
    const ROUTE: Route = Route::get("destination.serial", "/destinations/{destination}/serial");

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let destination = destinations::existing(&context.pool, context.tenant, &self.destination).await?;
        let none = || {
            OperationError::conflict(
                "NoSerial",
                Message::new("The destination has no serial numbers; add `serial = { first = 1 }` to its rules."),
            )
        };
        let store::order::Counter { last, next, held } =
            store::order::counter(&context.pool, destination).await?.ok_or_else(none)?;
        let about = SerialCounter { destination, last, next };
        Ok(if held {
            Done::new(
                "Held",
                format!(
                    "The database was restored, and may have forgotten numbers from {next} on. Ask the partner for the last one, and state it."
                ),
                about,
            )
        } else {
            Done::new("Counting", format!("The next job gets the number {next}."), about)
        })
    }
}

/// State the last serial number that may have reached the partner.
///
/// After a restore, numbers wait for this. It never lowers the counter.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StateSerial {
    /// The destination's name or id.
    pub destination: String,
    pub last: u32,
    pub reason: Words,
}

impl Operation for StateSerial {
    type Answer = Done<SerialCounter>;
    const ROUTE: Route = Route {
        method: "PUT",
        ..Route::post("destination.state_serial", "/destinations/{destination}/serial", AccessRole::Operator)
    };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let show = || ShowSerial { destination: self.destination.clone() }.run(context);
        let SerialCounter { destination, last, .. } = show().await?.about;
        if !store::order::state_last(&context.pool, destination, self.last.into()).await? {
            let text = format!(
                "The numbers up to {} were given already, and none is given twice. State that one, or a higher.",
                last.unwrap_or_default()
            );
            return Err(OperationError::conflict("TooLow", Message::new(text)));
        }
        show().await
    }
}
