//! The state of a whole delivery: a key with all its jobs, its other files, and the automatic retry that may add a job.
//!
//! One job's state can mislead. A failed job may have a replacement that delivered the file, or be about to get one,
//! and whoever then creates a new job sends the data twice. So everything that reports on a job also reports this.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_rules::job::model::Job;
pub use waybill_rules::status::state::DeliveryState;
use waybill_store::{AutomaticRetryOutlook, AutomaticRetryVerdict, NewerDelivery};

use super::family::Family;

/// What has become of the delivery key that a job belongs to.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Delivery {
    pub state: DeliveryState,
    /// The job of the key that this state comes from.
    pub job: Uuid,
    /// The number of the automatic retry setting that it awaits.
    #[serde(rename = "standing_order", skip_serializing_if = "Option::is_none")]
    pub automatic_retry: Option<i64>,
    /// What the state of the job that was asked about does not tell.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sentence: Option<String>,
}

impl Delivery {
    pub(crate) fn of(job: &Job, family: &Family) -> Self {
        let order = family.awaited_automatic_retry();
        let (facts, state) = (family.facts(), family.facts().recorded_state());
        let deciding = facts.deciding_job(job.id);
        let deciding = family.jobs().iter().find(|other| other.id == deciding).unwrap_or(job);
        let other = (deciding.id != job.id).then(|| of_another_job(deciding, state)).flatten();
        let remarks = match state {
            DeliveryState::AwaitsAutomaticRetry | DeliveryState::Partial | DeliveryState::NotDelivered => {
                [family.order().map(of_the_order), family.newer().map(of_a_newer_delivery)]
            }
            DeliveryState::Delivered | DeliveryState::UnderWay | DeliveryState::Unknown | DeliveryState::Found => {
                [other, None]
            }
        };
        let sentence = remarks.into_iter().flatten().reduce(|first, second| format!("{first} {second}"));
        Self { state: facts.state(), job: deciding.id, automatic_retry: order.map(|order| order.setting), sentence }
    }
}

/// The warning for a person who replaces a delivery that a newer one has followed.
pub(crate) fn older_over_newer(newer: &NewerDelivery) -> String {
    format!(
        "{} Retry this one only if the partner should get the older file after the newer one.",
        of_a_newer_delivery(newer)
    )
}

fn of_another_job(other: &Job, state: DeliveryState) -> Option<String> {
    let says = match state {
        DeliveryState::Delivered => "delivered the file".to_owned(),
        DeliveryState::UnderWay if other.stop_request.is_some() => "was asked to stop".to_owned(),
        DeliveryState::UnderWay => format!("is {}, so the delivery is still in progress", other.status),
        DeliveryState::Unknown => "may have delivered the file".to_owned(),
        DeliveryState::Found => "found that the partner has the file".to_owned(),
        DeliveryState::AwaitsAutomaticRetry | DeliveryState::Partial | DeliveryState::NotDelivered => return None,
    };
    let role = if other.replaces.is_some() { "The retry" } else { "The original" };
    Some(format!("{role} job {} {says}.", other.id))
}

fn of_the_order(AutomaticRetryOutlook { verdict, .. }: AutomaticRetryOutlook) -> String {
    let why_not = match verdict {
        AutomaticRetryVerdict::Due => return "It will be retried automatically.".to_owned(),
        AutomaticRetryVerdict::Held => {
            return "Automatic retry is paused after a database restore or failover.".to_owned();
        }
        AutomaticRetryVerdict::WaitsForNewer => {
            return "Automatic retry is waiting for a newer delivery, and retries this one only \
                 if that one sends nothing."
                .to_owned();
        }
        AutomaticRetryVerdict::FailedBefore => "the job failed before it was turned on",
        AutomaticRetryVerdict::NotRenewed => {
            "it has not been turned on again since the database was restored or failed over"
        }
        AutomaticRetryVerdict::Canceled => "someone canceled the delivery",
        AutomaticRetryVerdict::BuildFailed => "its file could not be built",
        AutomaticRetryVerdict::UsedUp => "the retry limit was reached",
        AutomaticRetryVerdict::TooLate => "its `not_after` has passed",
        AutomaticRetryVerdict::NotReplaceable => "the job can no longer be retried",
        AutomaticRetryVerdict::MayHaveArrived => "the partner may already have the file",
        AutomaticRetryVerdict::Overtaken => "an older file must not follow a newer one",
    };
    format!("Automatic retry does not apply, because {why_not}.")
}

fn of_a_newer_delivery(newer: &NewerDelivery) -> String {
    let called = newer
        .delivery_key
        .as_ref()
        .map_or_else(|| "A newer delivery of another tenant".to_owned(), |key| format!("The newer delivery {key}"));
    format!("{called} {} the same file name.", if newer.arrived { "has used" } else { "is using" })
}
