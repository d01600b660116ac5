//! What is said of a job whose history was purged. Only its row is left.

use waybill_rules::job::model::Job;
use waybill_store::Timestamp;

use crate::words::state;

pub(crate) fn status(at: Timestamp) -> String {
    format!(
        "Its scope and history were purged at {at}. Its recorded state stands, and it can no longer be corrected or replaced."
    )
}

pub(super) fn to_the_partner(job: &Job) -> String {
    format!(
        "\"We recorded the delivery {} as {}. We no longer keep its details.\"",
        job.delivery_key,
        state(job.status, job.failure_reason)
    )
}
