//! Reads the combined result of a job's answers, which counts as evidence when the host decides whether the file
//! arrived.

use uuid::Uuid;
use waybill_rules::answers::AnswerResult;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JobAnswerResult {
    pub result: AnswerResult,
    /// The name of the latest answer that changed the verdict, and who added it if a person did.
    pub answer_name: String,
}

/// Returns `None` while no answer is matched to the job.
pub async fn standing_of_job(pool: &Pool, job: Uuid) -> Result<Option<JobAnswerResult>, StoreError> {
    const ACT: &str = "standing_of_job";
    let query = sqlx::query!(
        r#"-- store::standing_of_job
           SELECT result, concat(name, ' (added by ' || added_by || ')') AS "name!"
           FROM job_answers JOIN answers ON answers.id = answer_id WHERE job_id = $1"#,
        job
    );
    let Some(row) = run!(pool, ACT, query.fetch_optional)? else { return Ok(None) };
    let result = serde_json::from_value(row.result.into()).map_err(|error| StoreError::unreadable(ACT, error))?;
    Ok(Some(JobAnswerResult { result, answer_name: row.name }))
}
