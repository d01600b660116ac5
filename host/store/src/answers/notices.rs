//! The records of an answer that a person must review: notices, records that match no job, and the differences of a second reading.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sqlx::types::Json;
use uuid::Uuid;
use waybill_rules::answers::AnswerResult;
use waybill_rules::answers::verdict::PartnerCounts;

use super::read::{VerdictSubject, WhyUntied};
use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run_by_index;
use crate::database::timestamp::Timestamp;

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct AnswerNotice {
    /// The number of the answer's part, and the job that the part is matched to. It is 0 for a difference between
    /// readings.
    pub part: u32,
    pub job: Option<Uuid>,
    pub delivery_key: Option<String>,
    pub about: VerdictSubject,
    /// The partner's identifier for the row or group. It is removed with the answer's content, and so is the reason.
    pub key: Option<Vec<String>>,
    pub result: AnswerResult,
    /// The partner's code.
    pub code: String,
    pub reason: Option<String>,
    pub why_untied: Option<WhyUntied>,
    /// What a changed reader has read differently. If it is set, `result` and `code` have no meaning.
    pub change: Option<ReadingChange>,
    /// When that difference was found. The latest differences come first.
    pub changed_at: Option<Timestamp>,
}

/// A difference between two readings of an answer. `earlier` or `later` is null if that reading does not name the row
/// or file.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum ReadingChange {
    Row {
        earlier: Option<AnswerResult>,
        later: Option<AnswerResult>,
        /// The first reading refused the row, and a later file already contains it.
        was_taken_again: bool,
    },
    File {
        earlier: Option<FileReading>,
        later: Option<FileReading>,
    },
    /// The changed reader cannot read the answer, so the first reading still counts.
    Unreadable {
        problem: Option<String>,
    },
}

/// What one reading says of a file, apart from the rows that it does not accept.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct FileReading {
    pub result: Option<AnswerResult>,
    pub is_incomplete: bool,
    pub accepts_unnamed_rows: bool,
    /// How many rows it accepts by name.
    pub accepted_rows: u64,
    pub counts: PartnerCounts,
}

/// Lists the notices of an answer, or of one of its parts, in order. With `all`, it also lists unmatched records and
/// the differences between readings.
pub async fn list(
    pool: &Pool,
    answer: Uuid,
    part: Option<u32>,
    all: bool,
    skip: u32,
    most: u16,
) -> Result<Vec<AnswerNotice>, StoreError> {
    let query = sqlx::query_file_scalar!(
        "src/answers/notices.sql",
        answer,
        part.map(i64::from),
        i64::from(skip),
        i64::from(most),
        all
    );
    Ok(run_by_index!(pool, "answer_notices", query.fetch_all)?.into_iter().map(|Json(notice)| notice).collect())
}
