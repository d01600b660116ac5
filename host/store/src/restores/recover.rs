//! Restores lost deliveries from the hosts' journals. To show a plan, the same transaction is run and rolled back.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use sqlx::types::Json;
use uuid::Uuid;

use super::recovery_mode::{self, Hold};
use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;
use crate::database::timestamp::Timestamp;

const LONGEST_STATEMENT: Duration = Duration::from_hours(1);

/// What the journals and the partners' folders show about the time after the backup.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct RestoreEvidence {
    /// The restored database knows of no later publish.
    pub known_until: Timestamp,
    pub hosts: Vec<HostJournal>,
    pub deliveries: Vec<ForgottenDelivery>,
    /// Publishes that are known to have happened, and that no journal has.
    #[serde(deserialize_with = "super::finding::list")]
    pub unjournaled: Vec<String>,
    /// New files in the partners' folders that have names like ours, and that no journal has.
    pub unknown_files: Vec<String>,
    /// Requests that were lost in the restore. None of them is repeated.
    pub lost_requests: Vec<LostRequest>,
    /// The destinations that are disabled because a lost request was meant to keep something from being sent.
    pub disabled: Vec<String>,
    /// The open jobs of the backup that the journals show to have ended.
    pub ended_jobs: Vec<Uuid>,
    /// How many periods of schedules are open after the recovery.
    pub open_periods: u64,
    /// How many rows are restored as written off or skipped.
    #[serde(default)]
    pub written_off_rows: u64,
    /// True if recovery mode ends. If a journal is missing, a person must enter the rest instead.
    pub ends_hold: bool,
    /// The destinations whose jobs continue once the partner's answers are read, if each answer matches a delivery.
    pub awaits_answers: Vec<Uuid>,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct HostJournal {
    /// The host's machine and data directory.
    pub place: String,
    pub state: JournalState,
    pub seen_at: Timestamp,
    /// How many of its publishes the database has lost.
    pub publishes: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum JournalState {
    Read,
    HasGap,
    Missing,
    StoppedBefore,
    KeepsNone,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct ForgottenDelivery {
    pub job: Uuid,
    pub tenant: Uuid,
    pub destination_name: String,
    pub delivery_key: String,
    pub file: String,
    pub serial: Option<i64>,
    pub rows: Option<u64>,
    pub published_at: Timestamp,
    /// The state in which its job is restored.
    pub status: Option<String>,
    /// Why it cannot be restored.
    #[serde(deserialize_with = "super::finding::optional")]
    pub obstacle: Option<String>,
    /// The partner's folder has a file of this name.
    pub is_in_folder: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct LostRequest {
    pub at: Timestamp,
    pub by: String,
    /// As in the audit.
    pub action: String,
    pub about: String,
    pub outcome: Option<String>,
    pub reason: Option<String>,
}

/// A file in a partner's folder.
#[derive(Debug, Serialize)]
pub struct ListedFile {
    pub destination: Uuid,
    pub name: String,
    /// Seconds since 1970, by the partner's clock.
    pub modified: Option<u64>,
}

pub struct RecoveryRequest {
    /// The code of the plan that the person has seen. Nothing is written unless the plan is still that one.
    pub confirm: Option<String>,
    /// The person knows of a host that has delivered since the backup, and whose journal was not read.
    pub host_missing: bool,
    /// The unknown files in the partners' folders are not ours.
    pub anyway: bool,
    pub by: String,
    pub reason: String,
}

impl RestoreEvidence {
    /// Returns a short digest of the parts of the plan that a person confirms, so that a changed plan can be refused.
    pub fn code(&self) -> String {
        let hosts: Vec<_> = self.hosts.iter().map(|host| (&host.place, host.state)).collect();
        let deliveries: Vec<_> = self.deliveries.iter().map(|one| (&one.delivery_key, &one.status)).collect();
        let confirmed = serde_json::json!([hosts, deliveries, self.unknown_files, self.lost_requests, self.ends_hold]);
        data_encoding::HEXLOWER.encode(&Sha256::digest(confirmed.to_string())).chars().take(8).collect()
    }
}

/// Runs the recovery, and commits it only if `request.confirm` is the code of its plan. Returns the evidence and what
/// still waits afterwards, or `None` if the installation was not in recovery mode.
pub async fn recover(
    pool: &Pool,
    request: &RecoveryRequest,
    files: &[ListedFile],
) -> Result<Option<(RestoreEvidence, Hold)>, StoreError> {
    const ACT: &str = "recover_from_journals";
    let sort = |error| StoreError::sort(ACT, error);
    let mut connection = pool.acquire(ACT).await?;
    connection.begin_long(LONGEST_STATEMENT).await.map_err(sort)?;
    let query = sqlx::query_scalar!(
        r#"-- store::recover_from_journals
           SELECT recover_from_journals($1, $2, $3, $4, $5) AS "evidence: Json<RestoreEvidence>""#,
        Json(files) as _,
        !request.host_missing,
        request.anyway,
        request.by,
        request.reason
    );
    let Some(Json(evidence)) = query.fetch_one(&mut *connection).await.map_err(sort)? else { return Ok(None) };
    let after = recovery_mode::read(&mut connection).await.map_err(sort)?;
    if request.confirm == Some(evidence.code()) { connection.commit().await } else { connection.rollback().await }
        .map_err(sort)?;
    Ok(Some((evidence, after)))
}

/// A delivery that arrived according to a journal, and that has not been restored.
pub struct JournaledArrival {
    pub tenant: Uuid,
    pub key: String,
    pub file: String,
}

pub async fn journaled_arrivals(pool: &Pool) -> Result<Vec<JournaledArrival>, StoreError> {
    let query = sqlx::query_as!(
        JournaledArrival,
        r#"-- store::journaled_arrivals
           SELECT tenant AS "tenant!", key AS "key!", file AS "file!" FROM journaled_deliveries() WHERE has_arrived AND NOT is_returned"#
    );
    run!(pool, "journaled_arrivals", query.fetch_all)
}

/// Restores what the imported journals have, for a person who ends recovery mode with `waybill database accept`.
/// Returns the number of files restored.
pub async fn restore_journaled(pool: &Pool) -> Result<u64, StoreError> {
    const ACT: &str = "restore_journaled";
    let sort = |error| StoreError::sort(ACT, error);
    let mut connection = pool.acquire(ACT).await?;
    connection.begin_long(LONGEST_STATEMENT).await.map_err(sort)?;
    let query = sqlx::query_scalar!(
        r#"-- store::restore_journaled
           SELECT restore_journaled() AS "files!""#
    );
    let files = query.fetch_one(&mut *connection).await.map_err(sort)?;
    connection.commit().await.map_err(sort)?;
    Ok(files.unsigned_abs())
}
