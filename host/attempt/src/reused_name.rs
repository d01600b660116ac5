//! A reused name has one holder at a time. While that delivery is not settled, the others wait in the queue.

use waybill_rules::job::on_record::NameHolder;
use waybill_rules::job::status::FailureReason;

use super::early_end::failed;
use super::record::{AttemptEnd, AttemptRecord, FinalNameLocation, ReleaseReason};

/// The settled delivery that had the name last, or the end of an attempt that must wait.
pub(super) async fn free_after(
    record: &dyn AttemptRecord,
    place: &FinalNameLocation,
) -> Result<Option<NameHolder>, AttemptEnd> {
    if !place.reused {
        return Ok(None);
    }
    match record.name_holder(place).await.map_err(|error| AttemptEnd::Nothing { why: error.to_string() })? {
        Some(holder) if holder.busy => Err(wait(place, &holder)),
        holder => Ok(holder),
    }
}

/// Passes on the result of a step. Where it found the name occupied, another job may just have taken its turn.
pub(super) async fn unless_overtaken<T>(
    record: &dyn AttemptRecord,
    place: &FinalNameLocation,
    before: Option<&NameHolder>,
    step: Result<T, AttemptEnd>,
) -> Result<T, AttemptEnd> {
    let Err(AttemptEnd::Failed { reason: reason @ FailureReason::FinalNameOccupied, cause }) = step else {
        return step;
    };
    Err(match free_after(record, place).await? {
        Some(holder) if Some(&holder) != before => wait(place, &holder),
        Some(holder) => {
            let rule = "Its file is replaced only under `overwrites_last`, and recognized only up to `read_back_mib`. \
                        If a restore has forgotten a later delivery, `waybill job adopt` accepts its file.";
            failed(reason, format!("{cause} The name was last used by {}. {rule}", called(&holder)))
        }
        None => failed(reason, cause),
    })
}

fn wait(place: &FinalNameLocation, holder: &NameHolder) -> AttemptEnd {
    AttemptEnd::Released(ReleaseReason::NameBusy {
        why: format!("the name {:?} is in use until {} is settled", place.last_part, called(holder)),
    })
}

fn called(holder: &NameHolder) -> String {
    holder.key.as_ref().map_or_else(
        || "another tenant's delivery".to_owned(),
        |key| format!("our delivery {key:?} (job {})", holder.job),
    )
}
