//! Lets deliveries share a file name that the contract reuses.
//!
//! Only one delivery holds the name at a time. Until that delivery is settled, the others wait in the queue.

use waybill_rules::job::on_record::NameHolder;
use waybill_rules::job::status::FailureReason;

use super::early_end::failed;
use super::record::{AttemptEnd, AttemptRecord, FinalNameLocation, ReleaseReason};

/// Returns the settled delivery that used the name last. If that delivery is not settled, the attempt ends and its job
/// waits.
pub(super) async fn previous_holder(
    record: &dyn AttemptRecord,
    location: &FinalNameLocation,
) -> Result<Option<NameHolder>, AttemptEnd> {
    if !location.reused {
        return Ok(None);
    }
    match record.name_holder(location).await? {
        Some(holder) if holder.busy => Err(wait(location, &holder)),
        holder => Ok(holder),
    }
}

/// Passes on the result of a step, unless it found the name occupied and another job has taken the name since `before`.
/// Then this job waits instead of failing.
pub(super) async fn wait_if_taken_meanwhile<T>(
    record: &dyn AttemptRecord,
    location: &FinalNameLocation,
    before: Option<&NameHolder>,
    step: Result<T, AttemptEnd>,
) -> Result<T, AttemptEnd> {
    let Err(AttemptEnd::Failed { reason: reason @ FailureReason::FinalNameOccupied, cause }) = step else {
        return step;
    };
    Err(match previous_holder(record, location).await? {
        Some(holder) if Some(&holder) != before => wait(location, &holder),
        Some(holder) => {
            let rule = "Waybill overwrites its own earlier file only if `overwrites_last` is set, and recognizes it \
                only up to the size `read_back_mib`. If the file is from a delivery that was lost in a database \
                restore, use `waybill job adopt`.";
            failed(reason, format!("{cause} The name was last used by {}. {rule}", describe(&holder)))
        }
        None => failed(reason, cause),
    })
}

fn wait(location: &FinalNameLocation, holder: &NameHolder) -> AttemptEnd {
    AttemptEnd::Released(ReleaseReason::NameBusy {
        why: format!("the name {:?} is in use until {} is settled", location.last_part, describe(holder)),
    })
}

pub(super) fn describe(holder: &NameHolder) -> String {
    holder.key.as_ref().map_or_else(
        || "another tenant's delivery".to_owned(),
        |key| format!("our delivery {key:?} (job {})", holder.job),
    )
}
