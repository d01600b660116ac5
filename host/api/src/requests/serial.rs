//! Requests to show a destination's counter of serial numbers, and to confirm the last number that was used.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use time::Date;
use uuid::Uuid;
use waybill_operations::{Action, JobRef, Message, OperationError, destinations, jobs};
use waybill_rules::access::AccessRole;
use waybill_rules::counting::{Counting, Reset};
use waybill_store::order::{self, Counter, NumberedDelivery, StatedSerial, Statement};

use super::fields::{Done, Words};
use crate::operation::{Context, Operation, Result};
use crate::route::Route;

/// Show a destination's serial numbers.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ShowSerial {
    /// The destination's name or id.
    pub destination: String,
    /// For a counter with `reset`: a day of the period to show, such as `2026-12-01`. The default is today.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub date: Option<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct SerialCounter {
    pub destination: Uuid,
    pub last: Option<i64>,
    /// It is above `limit` if no number is left.
    pub next: i64,
    /// The highest number that the rule's `last` and the digits of `{serial:N}` allow.
    #[serde(default)]
    pub limit: Option<i64>,
    /// The first number follows the rule's `last`.
    #[serde(default)]
    pub wraps: bool,
    /// For a counter with `reset`: `day`, `month` or `year`.
    #[serde(default)]
    pub period: Option<String>,
    /// For such a counter: a day of the period that `last` and `next` are about.
    #[serde(default)]
    pub date: Option<String>,
    /// For such a counter after a restore: a day of a period whose last number has still to be stated.
    #[serde(default)]
    pub date_to_state: Option<String>,
    /// Open deliveries that got their numbers before a restore. Another file may have had the same number since.
    pub in_doubt: Vec<NumberedDelivery>,
}

impl Operation for ShowSerial {
    type Answer = Done<SerialCounter>;
    const ROUTE: Route = Route::get("destination.serial", "/destinations/{destination}/serial");

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let day = self.date.as_deref().map(parse_date).transpose()?;
        let (destination, counter) = counter(context, &self.destination, day).await?;
        let in_doubt = order::numbers_in_doubt(&context.pool, destination).await?;
        let next = counter.next.unwrap_or_else(|| counter.limit.unwrap_or_default() + 1);
        let reset = counter.counting.reset;
        let date_to_state = counter.day_in_doubt.or(counter.day).filter(|_| counter.held);
        let (outcome, sentence) = if counter.held {
            let lost = match reset.zip(date_to_state) {
                Some((reset, day)) => format!(
                    "numbers of {}. Ask the partner for the last one of that {}, or 0 if they have none, and enter \
                     it with the date {day}",
                    period_name(reset, day),
                    reset.period()
                ),
                None => {
                    format!("numbers from {next} on. Ask the partner for the last number they received, and enter it")
                }
            };
            let open = each(&in_doubt, |one| format!("{} is still open.", called(one)));
            ("Held", format!("The database was restored, and may have lost track of {lost}.{open}"))
        } else {
            ("Counting", counting_sentence(&counter, next))
        };
        let about = SerialCounter {
            destination,
            last: counter.last,
            next,
            limit: counter.limit,
            wraps: wraps(*counter.counting),
            period: reset.map(|reset| reset.period().to_owned()),
            date: counter.day.map(|day| day.to_string()),
            date_to_state: date_to_state.map(|day| day.to_string()),
            in_doubt,
        };
        Ok(Done::new(outcome, sentence, about))
    }
}

/// Confirm the last serial number that may have reached the partner.
///
/// After a restore, numbers wait for this. It can lower the counter, but not below the number of a file that the partner may
/// have. The number of a file that they have refused as a whole can be used again.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StateSerial {
    /// The destination's name or id.
    pub destination: String,
    pub last: u32,
    /// For a counter with `reset`: a day of the period that is meant, such as `2026-12-01`. The default is today.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub date: Option<String>,
    /// For a counter that starts again after its last number: it has done so since the latest number on record.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub started_again: bool,
    /// What happens to each open job that got a number up to `last` before a restore, by the job's delivery key or id.
    #[serde(default)]
    pub jobs: BTreeMap<String, NumberDecision>,
    pub reason: Words,
}

/// What happens to an open job's serial number.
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
        let day = self.date.as_deref().map(parse_date).transpose()?;
        let (destination, before) = counter(context, &self.destination, day).await?;
        let last = i64::from(self.last);
        if self.started_again && !wraps(*before.counting) {
            let text = "only a counter with `last` and without `reset` starts again after its last number";
            return Err(OperationError::invalid(text));
        }
        if let Some(highest) = before.counting.last.filter(|highest| self.last > *highest) {
            let text = format!("The number {last} is above the counter's `last`, {highest}. Nothing was recorded.");
            return Err(OperationError::conflict("TooLong", Message::new(text)));
        }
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
        let statement = Statement { last, day, started_again: self.started_again, keep, renumber };
        let renumbered = match order::state_last(&context.pool, destination, &statement).await? {
            StatedSerial::Recorded { renumbered } => renumbered,
            StatedSerial::TooLow(highest) => return Err(too_low(context.tenant, &highest, *before.counting)),
            StatedSerial::Undecided(open) => return Err(undecided(&open).with("jobs", serde_json::to_value(&open)?)),
        };
        let mut shown = ShowSerial { destination: self.destination, date: self.date }.run(context).await?;
        let lowered = before
            .last
            .filter(|before| *before > last && !self.started_again)
            .map(|before| format!(" The counter was lowered from {before}."));
        shown.sentence += &lowered.unwrap_or_default();
        shown.sentence += &each(&renumbered, |one| format!("{} gets a new number when it is sent.", called(one)));
        Ok(shown)
    }
}

async fn counter(context: &Context, typed: &str, day: Option<Date>) -> Result<(Uuid, Counter)> {
    let destination = destinations::existing(&context.pool, context.tenant, typed).await?;
    let text = "The destination has no serial numbers; add `serial = { first = 1 }` to its rules.";
    let counter = order::counter(&context.pool, destination, day, None).await?;
    let counter = counter.ok_or_else(|| OperationError::conflict("NoSerial", Message::new(text)))?;
    if day.is_some() && counter.counting.reset.is_none() {
        return Err(OperationError::invalid(
            "this counter has no `reset`, so its numbers do not depend on a date; leave the date out",
        ));
    }
    Ok((destination, counter))
}

fn parse_date(typed: &str) -> Result<Date> {
    let date = Date::parse(typed, time::macros::format_description!("[year]-[month]-[day]")).ok();
    date.filter(|date| date.year() >= 1970).ok_or_else(|| OperationError::invalid("write the date like 2026-12-01"))
}

const fn wraps(counting: Counting) -> bool {
    counting.last.is_some() && counting.reset.is_none()
}

/// Says which number is next, and when the counter starts again.
fn counting_sentence(counter: &Counter, next: i64) -> String {
    let first = counter.first;
    let used_up = counter.limit.filter(|limit| next > *limit);
    match (counter.counting.reset.zip(counter.day), counter.counting.last, used_up) {
        (Some((reset, day)), _, used_up) => {
            let (named, period) = (period_name(reset, day), reset.period());
            let now = match used_up {
                Some(_) => format!("No number is left for a job of {named}."),
                None => format!("The next job of {named} gets the number {next}."),
            };
            format!("{now} The counter starts again at {first} each {period}.")
        }
        (None, Some(last), _) => {
            format!("The next job gets the number {next}. After {last}, the counter starts again at {first}.")
        }
        (None, None, Some(limit)) => format!(
            "The next job gets the number {next}, and fails, because only numbers up to {limit} fit. Allow more digits, or let the counter start again with `last` or `reset`."
        ),
        (None, None, None) => format!("The next job gets the number {next}."),
    }
}

/// Such as `2026-12-01`, `December 2026` or `2026`.
fn period_name(reset: Reset, day: Date) -> String {
    match reset {
        Reset::Daily => day.to_string(),
        Reset::Monthly => format!("{} {}", day.month(), day.year()),
        Reset::Yearly => day.year().to_string(),
    }
}

fn too_low(tenant: Uuid, highest: &NumberedDelivery, counting: Counting) -> OperationError {
    let otherwise = if wraps(counting) {
        " If the counter has restarted since then, add `--started-again` (in the API, `started_again`)."
    } else {
        ""
    };
    let text = format!(
        "{} keeps its number, because the partner may have a file with that number that they have not refused. Nothing was recorded. Enter {} or a higher \
         number.{otherwise}",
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
            "The job cannot be renumbered, because it is running or its file is already named. If the partner has \
             another file with that number, let the job end, then give it up."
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
    format!("The delivery “{}” (job {}, number {})", one.delivery_key, one.job, one.serial)
}

/// Makes a sentence for each delivery, with a space before it.
fn each(deliveries: &[NumberedDelivery], sentence: impl Fn(&NumberedDelivery) -> String) -> String {
    deliveries.iter().fold(String::new(), |text, one| text + " " + &sentence(one))
}
