//! Finds the other copies of a file, which are its first delivery and its resends. They all have the same rows.

use waybill_rules::job::model::Job;
use waybill_rules::job::status::Status;
use waybill_rules::policy::Conditions;
use waybill_store::{self as store, Pool, StoreError};

use super::family::Family;
use super::partner_side::AnswerKind;

/// The delivery key of another copy that has arrived or may still arrive, and that the partner has not refused. While there is
/// one, a refusal of this copy does not show that the partner lacks its rows.
pub(crate) async fn unrefused_copy(
    pool: &Pool,
    job: &Job,
    conditions: &Conditions,
) -> Result<Option<String>, StoreError> {
    let resends = |conditions: &Conditions| conditions.resent_by.iter().map(|resend| resend.job).collect::<Vec<_>>();
    let mut copies = resends(conditions);
    if let Some(first) = &conditions.resends {
        copies.push(first.job);
        copies.extend(resends(&store::job_conditions(pool, first.job).await?));
    }
    for id in copies {
        let Some(copy) = store::find_job(pool, id).await?.filter(|copy| copy.delivery_key != job.delivery_key) else {
            continue;
        };
        let family = Family::read(pool, &copy).await?;
        let may_count = |one: &Job| {
            !matches!(one.status, Status::Failed | Status::Rejected | Status::Canceled | Status::Stopped)
                && family.answer(one).is_none_or(|answer| answer.kind != AnswerKind::Refused)
        };
        if family.jobs().iter().any(may_count) {
            return Ok(Some(copy.delivery_key));
        }
    }
    Ok(None)
}
