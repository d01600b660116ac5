//! What a reader's answers say of an attempt, in the form in which a verdict weighs it.

use waybill_rules::job::evidence::Acknowledged;
use waybill_rules::job::on_record::AttemptOnRecord;

use crate::answers::standing_of_job;
use crate::database::error::StoreError;
use crate::database::pools::Pool;

/// A job passes cutoff 2 only once, so what is tied to the job is about this attempt.
pub async fn answer_to(pool: &Pool, attempt: &AttemptOnRecord) -> Result<Option<Acknowledged>, StoreError> {
    let standing = standing_of_job(pool, attempt.job.id).await?;
    Ok(standing.map(|standing| Acknowledged::of_attempt(attempt, standing.answer_name, standing.result)))
}
