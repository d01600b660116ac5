//! Reads the database's system identifier and timeline, and counts the jobs that are in recovery mode because those
//! have changed since the jobs were written.

use std::collections::BTreeMap;

use sqlx::types::Json;
use uuid::Uuid;
use waybill_rules::job::status::Status;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

/// The database's identity, and the jobs that wait in recovery mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DatabaseState {
    pub system: i64,
    pub timeline: i64,
    pub held_back: HeldBack,
    /// A person has declared that the standby is synchronous, so later failovers of this system are accepted in
    /// advance.
    pub in_advance: bool,
}

/// The jobs that wait until a person accepts a loss, counted by state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct HeldBack {
    /// Queued, and not claimed.
    pub queued: i64,
    /// Running or Delivering. They are neither requeued nor taken over when their lease ends.
    pub owned: i64,
    /// `OutcomeUnknown` without a publish fence. The fence may have been lost, so its absence proves nothing.
    pub unproven: i64,
}

impl HeldBack {
    /// All of them.
    pub const fn total(self) -> i64 {
        self.queued + self.owned + self.unproven
    }
}

/// Reads the identity and the counts in one statement. Jobs that have ended with a known outcome are not counted.
pub async fn database_state(pool: &Pool) -> Result<DatabaseState, StoreError> {
    const ACT: &str = "database_state";
    let mut connection = pool.acquire(ACT).await?;
    let row = sqlx::query!(
        r#"-- store::database_state
           WITH here AS (
               SELECT system, timeline FROM database_history()),
           held AS (
               SELECT job.status, count(*) AS jobs
               FROM export_jobs AS job
               WHERE job.status IN ('Queued', 'Running', 'Delivering', 'OutcomeUnknown')
                 AND (job.status <> 'OutcomeUnknown' OR job.publish_intended_at IS NULL)
                 AND NOT history_is_known(job.id, job.known_system, job.known_timeline, job.status = 'OutcomeUnknown')
               GROUP BY job.status)
           SELECT here.system AS "system!",
                  here.timeline AS "timeline!",
                  (SELECT jsonb_object_agg(held.status, held.jobs) FROM held) AS "held: Json<BTreeMap<Status, i64>>",
                  EXISTS (SELECT FROM accepted_losses AS accepted
                          WHERE accepted.in_advance AND accepted.system = here.system) AS "in_advance!"
           FROM here"#
    )
    .fetch_one(&mut *connection)
    .await
    .map_err(|error| StoreError::sort(ACT, error))?;
    Ok(DatabaseState {
        system: row.system,
        timeline: row.timeline,
        held_back: held_back(&row.held.map_or_default(|Json(held)| held)),
        in_advance: row.in_advance,
    })
}

/// True if PostgreSQL makes each commit wait for a standby. Replication by a storage system is not detected.
pub async fn waits_for_standby(pool: &Pool) -> Result<bool, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::waits_for_standby
           SELECT current_setting('synchronous_standby_names') <> '' AS "waits!""#
    );
    run!(pool, "waits_for_standby", query.fetch_one)
}

/// Returns the deliveries that a host's witness shows to be lost, and whose loss nobody has accepted yet. Each is named
/// by its delivery key, or by its job's id if the job is lost too. `only` limits the result to one job.
pub async fn forgotten_deliveries(pool: &Pool, only: Option<Uuid>) -> Result<Vec<String>, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::forgotten_deliveries
           SELECT DISTINCT coalesce(job.delivery_key, fence.job_id::text) AS "name!"
           FROM forgotten_fences AS fence
           LEFT JOIN export_jobs AS job ON job.id = fence.job_id
           WHERE fence.fenced_at >= ALL (SELECT recorded_at FROM accepted_losses WHERE job_id IS NULL)
             AND coalesce(fence.job_id = $1, true)
           ORDER BY 1"#,
        only
    );
    run!(pool, "forgotten_deliveries", query.fetch_all)
}

fn held_back(held: &BTreeMap<Status, i64>) -> HeldBack {
    held.iter().fold(HeldBack::default(), |sum, (status, jobs)| match status {
        Status::Queued => HeldBack { queued: sum.queued + jobs, ..sum },
        Status::Running | Status::Delivering => HeldBack { owned: sum.owned + jobs, ..sum },
        _ => HeldBack { unproven: sum.unproven + jobs, ..sum },
    })
}
