//! Reads the partner's answer to an attempt, and converts it to an acknowledgment, so that a verdict can use it as
//! evidence.

use waybill_rules::job::evidence::Acknowledged;
use waybill_rules::job::on_record::AttemptOnRecord;

use crate::answers::standing_of_job;
use crate::database::error::StoreError;
use crate::database::pools::Pool;

/// Returns the result of the answers that were matched to the attempt's job. A job passes cutoff 2 only once, so they
/// can only be about this attempt.
pub async fn answer_to(pool: &Pool, attempt: &AttemptOnRecord) -> Result<Option<Acknowledged>, StoreError> {
    let standing = standing_of_job(pool, attempt.job.id).await?;
    Ok(standing.map(|standing| Acknowledged::of_attempt(attempt, standing.answer_name, standing.result)))
}
