//! Says when the partner's server is next checked for a job (a "look"), and how long a host waits for an
//! acknowledgment.
//!
//! Only `read` uses the database.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use waybill_rules::ids::{AttemptId, JobId};
use waybill_rules::job::model::Job;
use waybill_rules::job::status::Status;
use waybill_store::{self as store, ComingLook, LaterLooks, Pool, StoreError, Timestamp};

use crate::text::words::{at, counted};

/// When a host checks the partner's server again.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct LooksInWords {
    /// `at`, `due`, `under_way` or `never`.
    next: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    next_at: Option<Timestamp>,
    /// The end of waiting for an answer.
    #[serde(skip_serializing_if = "Option::is_none")]
    until: Option<Timestamp>,
    so_far: u32,
    pub text: String,
}

/// Returns `None` if the job sent nothing or has not ended, because there is nothing to look for then.
pub(super) async fn read(pool: &Pool, job: &Job) -> Result<Option<LaterLooks>, StoreError> {
    let ended = matches!(job.status, Status::OutcomeUnknown | Status::Completed | Status::Failed);
    match job.attempt.filter(|_| ended && job.delivery_authorized_at.is_some()) {
        Some(attempt) => Ok(Some(store::find_look(pool, JobId(job.id), AttemptId(attempt)).await?)),
        None => Ok(None),
    }
}

impl LooksInWords {
    pub fn of(looks: LaterLooks) -> Self {
        let (next, next_at) = match looks.next {
            ComingLook::At(time) => ("at", Some(Timestamp(time))),
            ComingLook::Due => ("due", None),
            ComingLook::UnderWay => ("under_way", None),
            ComingLook::Never => ("never", None),
        };
        Self {
            next: next.to_owned(),
            next_at,
            until: looks.until.map(Timestamp),
            so_far: looks.looks,
            text: sentence(looks),
        }
    }
}

pub(super) fn sentence(looks: LaterLooks) -> String {
    let so_far = if looks.looks == 0 { String::new() } else { format!(" ({} so far)", counted(looks.looks, "check")) };
    match (looks.next, looks.until) {
        (ComingLook::At(time), None) => {
            format!("Waybill will check the partner's server again at {}{so_far}.", at(time))
        }
        (ComingLook::At(time), Some(until)) if until <= time => {
            format!("Waybill will check the partner's server for the last time at {}{so_far}.", at(time))
        }
        (ComingLook::At(time), Some(until)) => format!(
            "Waybill will check the partner's server again at {}{so_far}, and watch for an answer until {}.",
            at(time),
            at(until)
        ),
        (ComingLook::Due, _) => {
            format!("Waybill will check the partner's server as soon as a host is free{so_far}.")
        }
        (ComingLook::UnderWay, _) => format!("Waybill is checking the partner's server now{so_far}."),
        (ComingLook::Never, _) => format!("No further check of the partner's server is planned{so_far}."),
    }
}
