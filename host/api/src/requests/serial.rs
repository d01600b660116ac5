//! A destination's counter of serial numbers, and a person's statement of the last number that was used.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_operations::{Action, JobRef, Message, OperationError, destinations, jobs};
use waybill_rules::access::AccessRole;
use waybill_store::order::{self, Counter, NumberedDelivery, StatedSerial};

use super::fields::{Done, Words};
use crate::operation::{Context, Operation, Result};
use crate::route::Route;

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
    /// Open deliveries that got their numbers before a restore. Another file may have had the same number since.
    pub in_doubt: Vec<NumberedDelivery>,
}

impl Operation for ShowSerial {
    type Answer = Done<SerialCounter>;
    const ROUTE: Route = Route::get("destination.serial", "/destinations/{destination}/serial");

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let (destination, Counter { last, next, held, .. }) = counter(context, &self.destination).await?;
        let in_doubt = order::numbers_in_doubt(&context.pool, destination).await?;
        let (outcome, sentence) = if held {
            let open = each(&in_doubt, |one| format!("{} is still open.", called(one)));
            (
                "Held",
                format!(
                    "The database was restored, and may have forgotten numbers from {next} on. Ask the partner for the last one, and state it.{open}"
                ),
            )
        } else {
            ("Counting", format!("The next job gets the number {next}."))
        };
        Ok(Done::new(outcome, sentence, SerialCounter { destination, last, next, in_doubt }))
    }
}

/// State the last serial number that may have reached the partner.
///
/// After a restore, numbers wait for this. It can lower the counter, but not below a number that a file has had.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StateSerial {
    /// The destination's name or id.
    pub destination: String,
    pub last: u32,
    /// What becomes of each open job that got a number up to `last` before a restore, by the job's delivery key or id.
    #[serde(default)]
    pub jobs: BTreeMap<String, NumberDecision>,
    pub reason: Words,
}

/// What becomes of an open job's serial number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum NumberDecision {
    /// The partner has no file with that number, so the job is sent with it.
    Keep,
    /// The partner has another file with that number, so the job gets the next free one.
    Renumber,
}

impl Operation for StateSerial {
    type Answer = Done<SerialCounter>;
    const ROUTE: Route = Route {
        method: "PUT",
        ..Route::post("destination.state_serial", "/destinations/{destination}/serial", AccessRole::Operator)
    };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let (destination, before) = counter(context, &self.destination).await?;
        let last = i64::from(self.last);
        if let Some(digits) = before.digits.filter(|digits| last.to_string().len() > digits.unsigned_abs() as usize) {
            let text = format!(
                "The number {last} does not fit the destination's `{{serial:{digits}}}`, so every later job would fail. Nothing was recorded. Check the number, or make room for more digits first."
            );
            return Err(OperationError::conflict("TooLong", Message::new(text)));
        }
        let (mut keep, mut renumber) = (Vec::new(), Vec::new());
        for (typed, decision) in &self.jobs {
            let job = jobs::find(&context.pool, context.job(typed).await?).await?;
            if job.destination != destination {
                return Err(OperationError::invalid(format!("the job {} goes to another destination", job.id)));
            }
            let list = if *decision == NumberDecision::Keep { &mut keep } else { &mut renumber };
            list.push(job.replaces.unwrap_or(job.id));
        }
        if let Some(job) = keep.iter().find(|job| renumber.contains(job)) {
            return Err(OperationError::invalid(format!("the job {job} cannot both keep its number and get another")));
        }
        let renumbered = match order::state_last(&context.pool, destination, last, &keep, &renumber).await? {
            StatedSerial::Recorded { renumbered } => renumbered,
            StatedSerial::TooLow(highest) => return Err(too_low(context.tenant, &highest)),
            StatedSerial::Undecided(open) => return Err(undecided(&open).with("jobs", serde_json::to_value(&open)?)),
        };
        let mut shown = ShowSerial { destination: self.destination }.run(context).await?;
        let lowered = before
            .last
            .filter(|before| *before > last)
            .map(|before| format!(" The counter was lowered from {before}."));
        shown.sentence += &lowered.unwrap_or_default();
        shown.sentence += &each(&renumbered, |one| format!("{} gets a new number when it is sent.", called(one)));
        Ok(shown)
    }
}

async fn counter(context: &Context, typed: &str) -> Result<(Uuid, Counter)> {
    let destination = destinations::existing(&context.pool, context.tenant, typed).await?;
    let text = "The destination has no serial numbers; add `serial = { first = 1 }` to its rules.";
    let counter = order::counter(&context.pool, destination).await?;
    Ok((destination, counter.ok_or_else(|| OperationError::conflict("NoSerial", Message::new(text)))?))
}

fn too_low(tenant: Uuid, highest: &NumberedDelivery) -> OperationError {
    let text = format!(
        "{} keeps its number, and no number is given twice. Nothing was recorded. State {}, or a higher one.",
        called(highest),
        highest.serial
    );
    OperationError::conflict("TooLow", Message::new(text).see(Action::Explain(JobRef { tenant, id: highest.job })))
}

fn undecided(open: &[NumberedDelivery]) -> OperationError {
    let choices = each(open, |one| {
        let otherwise = if one.can_be_renumbered {
            "If they have another file with it, renumber the job."
        } else {
            "It cannot be renumbered, because it is running or its file was named already: if they have another file with that number, let the job end, and release its turn."
        };
        format!("{} is still open. If the partner has no file with that number, keep it. {otherwise}", called(one))
    });
    let text = format!(
        "Nothing was recorded, because a number could end up on two files.{choices} If they have the job's own file, close the job as delivered. \
         Then repeat this with `--keep JOB` or `--renumber JOB` (in the API, `jobs`) for each that is left."
    );
    OperationError::conflict("NumberInUse", Message::new(text))
}

fn called(one: &NumberedDelivery) -> String {
    format!("The delivery {} (job {}, number {})", one.delivery_key, one.job, one.serial)
}

/// Makes a sentence for each delivery, with a space before it.
fn each(deliveries: &[NumberedDelivery], sentence: impl Fn(&NumberedDelivery) -> String) -> String {
    deliveries.iter().fold(String::new(), |text, one| text + " " + &sentence(one))
}
