//! The statements of an answer that refuse nothing, and that a person must look at.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sqlx::types::Json;
use uuid::Uuid;
use waybill_rules::answers::AnswerResult;

use super::read::VerdictSubject;
use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run_by_index;

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct AnswerNotice {
    /// The number of the answer's part, and the job that this is tied to.
    pub part: u32,
    pub job: Option<Uuid>,
    pub delivery_key: Option<String>,
    pub about: VerdictSubject,
    /// The words by which the partner names the row or group. They are removed with the answer's content, and so is the reason.
    pub key: Option<Vec<String>>,
    pub result: AnswerResult,
    /// The partner's word.
    pub code: String,
    pub reason: Option<String>,
}

/// The notices of an answer, or of one of its parts, in their order.
pub async fn list(
    pool: &Pool,
    answer: Uuid,
    part: Option<u32>,
    skip: u32,
    most: u16,
) -> Result<Vec<AnswerNotice>, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::answer_notices
           SELECT jsonb_build_object(
                      'part', page.part, 'job', job_id, 'delivery_key', (SELECT delivery_key FROM export_jobs WHERE id = page.job_id),
                      'about', CASE said.is_group WHEN true THEN 'group' WHEN false THEN 'row' ELSE 'file' END, 'key', said.words,
                      'result', coalesce(said.result, file_result), 'code', page.code, 'reason', page.reason) AS "notice!: Json<AnswerNotice>"
           FROM (SELECT part.number AS part, job_id, file_result, notice.*
                 FROM answer_parts AS part, LATERAL (SELECT * FROM answer_notices WHERE part_id = part.id OFFSET 0) AS notice
                 WHERE answer_id = (SELECT id FROM answers WHERE id = $1 AND outcome = 'read') AND coalesce(part.number = $2::bigint, true)
                 ORDER BY part.number, notice.number OFFSET $3 LIMIT $4) AS page
           LEFT JOIN LATERAL (SELECT * FROM answer_rows WHERE part_id = page.part_id AND number = page.number LIMIT 1) AS said ON true
           ORDER BY page.part, page.number"#,
        answer,
        part.map(i64::from),
        i64::from(skip),
        i64::from(most)
    );
    Ok(run_by_index!(pool, "answer_notices", query.fetch_all)?.into_iter().map(|Json(notice)| notice).collect())
}
