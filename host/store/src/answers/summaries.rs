//! What the answers add up to for a job, as people are told. It has no content of an answer, so every login can read it.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sqlx::types::Json;
use uuid::Uuid;
use waybill_rules::answers::AnswerResult;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;
use crate::database::timestamp::Timestamp;

/// How a file, or a set of files, stands with the partner.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts for clients")]
pub struct Standing {
    /// In a few words, such as `1,998 of 2,000 accepted`.
    pub summary: String,
    /// Null until the partner has answered.
    pub result: Option<AnswerResult>,
    /// The rows that were sent, if a builder has counted them.
    pub rows: Option<u64>,
    /// Null if the answers do not show how many.
    pub accepted_rows: Option<u64>,
    /// The rows that the answers name and refuse.
    pub refused_rows: u64,
    /// The refused groups, such as blocks of payments, whose rows the answers do not name.
    pub refused_groups: u64,
    /// How many of the refused rows were released, or have left again.
    pub released_rows: u64,
    /// Refused rows are still withheld, and a person can release them.
    pub has_rows_to_release: bool,
    /// The database has lost commits since the file left, so it cannot tell whether the refused rows have left again.
    pub may_have_left_again: bool,
    /// An answer has accepted the whole file, whatever later ones say.
    pub was_accepted: bool,
    /// The answers name something that is refused, or not decided yet.
    pub has_rows_to_list: bool,
    /// The partner has both refused and accepted the file, or a row in it.
    pub is_disputed: bool,
    /// The partner counts fewer rows than the file had, or more refusals than it names.
    pub counts_disagree: bool,
    /// The result is `partly_accepted` only because a part is refused. No answer says that the rest was accepted.
    pub shows_no_acceptance: bool,
    /// It is partly accepted, and what was refused is neither released nor dismissed.
    pub needs_person: bool,
    /// The name of the latest answer that changed the standing.
    pub answer: Option<String>,
    pub answered_at: Option<Timestamp>,
    /// The end of the agreed period. Null once the partner has decided.
    pub awaited_until: Option<Timestamp>,
    pub period_seconds: Option<u64>,
    /// That period has ended without a decision.
    pub is_overdue: bool,
}

/// The standing of one file.
#[derive(Debug, Deserialize)]
pub struct FileStanding {
    /// The job that was asked about.
    pub asked: Uuid,
    /// That job, or another of its set.
    pub job: Uuid,
    pub standing: Standing,
}

/// Reads the standings of jobs that the caller has looked up in their tenant. The job of a set has one for each file. A file
/// that has no answer and awaits none is left out. The caller words the summaries.
pub async fn read(pool: &Pool, jobs: &[Uuid]) -> Result<Vec<FileStanding>, StoreError> {
    let query = sqlx::query_file_scalar!("src/answers/summaries.sql", jobs);
    Ok(run!(pool, "standings", query.fetch_all)?.into_iter().map(|Json(file)| file).collect())
}
