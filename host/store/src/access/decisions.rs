//! Reads from the audit log what people have decided about jobs.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sqlx::types::Json;
use uuid::Uuid;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;
use crate::database::timestamp::Timestamp;

/// A person's request about a job that has taken effect.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Decision {
    pub job: Uuid,
    pub kind: DecisionKind,
    pub at: Timestamp,
    pub by: String,
    pub reason: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum DecisionKind {
    Approved,
    /// An approver has refused the file.
    Refused,
    Canceled,
    GaveUp,
    Settled,
    Retried,
    Resent,
    RetriedRows,
    ResentRows,
    WroteOffRows,
    /// The person has asked for a check of the partner's server.
    Checked,
}

/// Lists the decisions about these jobs, oldest first. For a member of a set, it includes who approved the set or gave
/// it up.
pub async fn about(pool: &Pool, jobs: &[Uuid]) -> Result<Vec<Decision>, StoreError> {
    let query = sqlx::query_file_scalar!("src/access/decisions.sql", jobs);
    Ok(run!(pool, "decisions_about_jobs", query.fetch_all)?.into_iter().map(|Json(decision)| decision).collect())
}
