//! Explains a job whose history was purged. Only the rows of its key's jobs are left.

use waybill_rules::job::model::Job;
use waybill_store::Timestamp;

use super::delivery::{Delivery, DeliveryState};
use crate::text::words::state;

pub(crate) fn status(at: Timestamp) -> String {
    format!(
        "Its parameters and history were purged at {at}. The outcome is final, so the job can no longer be \
         corrected or retried."
    )
}

/// A key is purged with all its jobs, and only once they have all ended.
pub(super) fn to_the_partner(job: &Job, delivery: &Delivery) -> String {
    let key = &job.delivery_key;
    let says = match delivery.state {
        DeliveryState::Delivered => format!("The delivery {key} was delivered."),
        DeliveryState::Found => format!("We sent the delivery {key}, and found its file on your server later."),
        DeliveryState::Partial => format!("The delivery {key} was not completed, but you may have some of its files."),
        DeliveryState::UnderWay
        | DeliveryState::Unknown
        | DeliveryState::AwaitsAutomaticRetry
        | DeliveryState::NotDelivered => {
            format!("We recorded the delivery {key} as {}.", state(job.status, job.failure_reason))
        }
    };
    format!("{says} We no longer keep its details.")
}
