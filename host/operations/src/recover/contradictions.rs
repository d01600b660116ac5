//! Refuses a person's statement about a restore if a host's journal shows that it would send something twice.

use std::collections::HashSet;

use time::{Date, OffsetDateTime};
use uuid::Uuid;
use waybill_rules::zone::Zone;
use waybill_store::recover::{JournaledArrival, journaled_arrivals};
use waybill_store::{HeldJob, Pool};

use crate::error::OperationError;
use crate::message::Message;

/// `unsent` are the jobs that a release would treat as never published.
pub async fn check_release(pool: &Pool, unsent: &[&HeldJob]) -> Result<(), OperationError> {
    let keys: HashSet<_> = unsent.iter().map(|held| (held.tenant, &held.delivery_key)).collect();
    match journaled_arrivals(pool, None).await?.iter().find(|one| keys.contains(&(one.tenant, &one.key))) {
        Some(arrived) => {
            Err(refusal(arrived, "It could be sent again. Put it on record with `waybill database recover`."))
        }
        None => Ok(()),
    }
}

pub async fn check_last_serial(
    pool: &Pool,
    destination: Uuid,
    day: Option<Date>,
    last: i64,
    started_again: bool,
) -> Result<(), OperationError> {
    let arrivals = journaled_arrivals(pool, day).await?;
    let latest = arrivals.iter().filter(|one| one.destination == destination).find_map(|one| Some((one, one.serial?)));
    match latest {
        Some((arrived, serial))
            if (arrived.later_rounds > Some(0) && day.is_none(), serial) > (started_again, last) =>
        {
            let round = if arrived.later_rounds > Some(0) { ", after the counter had started again" } else { "" };
            Err(refusal(arrived, &format!("It had the number {serial}{round}. State that one, or a higher.")))
        }
        _ => Ok(()),
    }
}

pub async fn check_last_run(
    pool: &Pool,
    destination: Uuid,
    schedule: &str,
    last: OffsetDateTime,
    zone: &Zone,
) -> Result<(), OperationError> {
    let arrivals = journaled_arrivals(pool, None).await?;
    let own = arrivals.iter().filter(|one| one.destination == destination && one.schedule.as_deref() == Some(schedule));
    match own.filter_map(|one| Some((one, one.run?))).max_by_key(|(_, run)| *run) {
        Some((arrived, run)) if run > last => {
            Err(refusal(arrived, &format!("It was the run of {}. State that one, or a later.", zone.rfc_3339(run))))
        }
        _ => Ok(()),
    }
}

fn refusal(arrived: &JournaledArrival, advice: &str) -> OperationError {
    let text = format!(
        "Nothing was recorded, because a host's journal shows that {} was delivered after the backup. {advice}",
        arrived.file
    );
    OperationError::conflict("DeliveryForgotten", Message::new(text))
}
