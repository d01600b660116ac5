//! Stores what the doctor's checks found when the watcher last ran them, and which findings people have snoozed.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sqlx::types::Json;
use uuid::Uuid;
use waybill_rules::attention::AttentionKind;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;
use crate::database::timestamp::Timestamp;

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct RecordedFinding {
    /// The name of the doctor's check.
    #[schemars(with = "String")]
    pub check: AttentionKind,
    /// Identifies the finding among those of its check, for as long as it lasts.
    pub subject: String,
    pub finding: String,
    /// What to do about it.
    pub advice: String,
    /// The destinations that it concerns. It is empty for a finding about the installation.
    #[serde(default)]
    pub destinations: Vec<Uuid>,
}

/// Replaces the stored findings with these.
pub async fn record(pool: &Pool, all: &[RecordedFinding]) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::record_findings
         SELECT FROM record_findings($1)",
        Json(all) as _
    );
    run!(pool, "record_findings", query.execute).map(drop)
}

/// Lists the stored findings that are not snoozed.
pub async fn recorded(pool: &Pool) -> Result<Vec<RecordedFinding>, StoreError> {
    let query = sqlx::query_as!(
        RecordedFinding,
        r#"-- store::recorded_findings
           SELECT check_name AS "check", subject, finding, advice, destinations FROM findings
           WHERE (check_name, subject) NOT IN (SELECT check_name, subject FROM active_snoozes)
             AND (check_name <> 'restore' OR installation_in_recovery_mode())
           ORDER BY check_name, finding"#
    );
    run!(pool, "recorded_findings", query.fetch_all)
}

/// A person's snooze of a finding.
#[derive(Debug, Clone)]
pub struct Snooze {
    pub check: AttentionKind,
    pub subject: String,
    pub until: Timestamp,
    pub by: String,
    pub reason: String,
}

/// Lists the active snoozes: those that have not expired, and whose findings have not affected more jobs or rows since.
pub async fn snoozes(pool: &Pool) -> Result<Vec<Snooze>, StoreError> {
    let query = sqlx::query_as!(
        Snooze,
        r#"-- store::snoozes
           SELECT check_name AS "check!", subject AS "subject!", until AS "until!: _", snoozed_by AS "by!", reason AS "reason!"
           FROM active_snoozes"#
    );
    run!(pool, "snoozes", query.fetch_all)
}

/// Snoozes findings of a check for `time`. A time of zero ends an earlier snooze.
pub async fn snooze(
    pool: &Pool,
    check: &AttentionKind,
    subjects: &[String],
    time: Duration,
    person: &str,
    reason: &str,
) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::snooze_findings
         INSERT INTO snoozes (check_name, subject, until, snoozed_by, reason, snoozed_at)
         SELECT DISTINCT $1::text, subject, statement_timestamp() + make_interval(secs => $3), $4::text, $5::text, statement_timestamp()
         FROM unnest($2::text[]) AS subject
         ON CONFLICT (check_name, subject) DO UPDATE
         SET until = excluded.until, snoozed_by = $4, reason = $5, snoozed_at = excluded.snoozed_at",
        check.code(),
        subjects,
        time.as_secs_f64(),
        person,
        reason
    );
    run!(pool, "snooze_findings", query.execute).map(drop)
}

/// A finding whose snooze is stored under its text, as releases up to 0.5.0 did.
#[derive(Debug, Serialize)]
pub struct Snoozed {
    pub check: AttentionKind,
    pub wording: String,
    pub identity: String,
}

/// Converts these snoozes, so that they are stored under the identity of their finding.
pub async fn store_by_identity(pool: &Pool, all: &[Snoozed]) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::store_snoozes_by_identity
         SELECT FROM store_snoozes_by_identity($1)",
        Json(all) as _
    );
    run!(pool, "store_snoozes_by_identity", query.execute).map(drop)
}
