//! What the doctor's checks found when the watcher last ran them, and which findings people have acknowledged.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sqlx::types::Json;
use uuid::Uuid;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;
use crate::database::timestamp::Timestamp;

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct RecordedFinding {
    /// The name of the doctor's check.
    pub check: String,
    /// The finding without the figures that change while it lasts.
    pub subject: String,
    pub finding: String,
    /// What to do about it.
    pub advice: String,
    /// The destinations that it concerns. It is empty for a finding about the installation.
    #[serde(default)]
    pub destinations: Vec<Uuid>,
}

/// Makes these the findings on record.
pub async fn record(pool: &Pool, all: &[RecordedFinding]) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::record_findings
         SELECT FROM record_findings($1)",
        Json(all) as _
    );
    run!(pool, "record_findings", query.execute).map(drop)
}

/// The findings on record that nobody has acknowledged since.
pub async fn recorded(pool: &Pool) -> Result<Vec<RecordedFinding>, StoreError> {
    let query = sqlx::query_as!(
        RecordedFinding,
        r#"-- store::recorded_findings
           SELECT check_name AS "check", subject, finding, advice, destinations FROM findings
           WHERE (check_name, subject) NOT IN (SELECT check_name, subject FROM acknowledged_findings WHERE until > statement_timestamp())
             AND (check_name <> 'restore' OR installation_is_held())
           ORDER BY check_name, finding"#
    );
    run!(pool, "recorded_findings", query.fetch_all)
}

#[derive(Debug, Clone)]
pub struct Acknowledgment {
    pub check: String,
    pub subject: String,
    pub until: Timestamp,
    pub by: String,
    pub reason: String,
}

/// The acknowledgments that have not run out.
pub async fn acknowledgments(pool: &Pool) -> Result<Vec<Acknowledgment>, StoreError> {
    let query = sqlx::query_as!(
        Acknowledgment,
        r#"-- store::acknowledged_findings
           SELECT check_name AS "check", subject, until AS "until: _", acknowledged_by AS by, reason FROM acknowledged_findings
           WHERE until > statement_timestamp()"#
    );
    run!(pool, "acknowledged_findings", query.fetch_all)
}

/// Acknowledges findings of a check for a time. No time at all withdraws an earlier acknowledgment.
pub async fn acknowledge(
    pool: &Pool,
    check: &str,
    subjects: &[String],
    time: Duration,
    person: &str,
    reason: &str,
) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::acknowledge_findings
         INSERT INTO acknowledged_findings (check_name, subject, until, acknowledged_by, reason)
         SELECT DISTINCT $1::text, subject, statement_timestamp() + make_interval(secs => $3), $4::text, $5::text
         FROM unnest($2::text[]) AS subject
         ON CONFLICT (check_name, subject) DO UPDATE SET until = excluded.until, acknowledged_by = $4, reason = $5",
        check,
        subjects,
        time.as_secs_f64(),
        person,
        reason
    );
    run!(pool, "acknowledge_findings", query.execute).map(drop)
}
