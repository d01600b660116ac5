//! What this database is (system, timeline), and how many jobs wait because it is no longer the one they were written in.

use std::collections::BTreeMap;

use sqlx::types::Json;
use uuid::Uuid;
use waybill_rules::job::status::Status;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

/// The database's identity and what it holds back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DatabaseState {
    pub system: i64,
    pub timeline: i64,
    pub held_back: HeldBack,
    /// A person said that the standby is synchronous, so that later timelines of this system are accepted too.
    pub standing: bool,
}

/// The jobs that wait until a person accepts a loss, counted by state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct HeldBack {
    /// Queued, and not claimed.
    pub queued: i64,
    /// Running or Delivering, and neither requeued nor taken over when their lease ends.
    pub owned: i64,
    /// `OutcomeUnknown` without a publish fence, which proves nothing.
    pub unproven: i64,
}

impl HeldBack {
    /// All of them.
    pub const fn total(self) -> i64 {
        self.queued + self.owned + self.unproven
    }
}

/// Reads both in one statement, over live jobs only.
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
                          WHERE accepted.standing AND accepted.system = here.system) AS "standing!"
           FROM here"#
    )
    .fetch_one(&mut *connection)
    .await
    .map_err(|error| StoreError::sort(ACT, error))?;
    Ok(DatabaseState {
        system: row.system,
        timeline: row.timeline,
        held_back: held_back(&row.held.map(|Json(held)| held).unwrap_or_default()),
        standing: row.standing,
    })
}

/// True if PostgreSQL makes each commit wait for a standby. It cannot see what a storage system copies.
pub async fn waits_for_standby(pool: &Pool) -> Result<bool, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::waits_for_standby
           SELECT current_setting('synchronous_standby_names') <> '' AS "waits!""#
    );
    run!(pool, "waits_for_standby", query.fetch_one)
}

/// The deliveries that a host's witness shows to be forgotten, and of which no person has spoken yet. Each is named by
/// its key, or by the id of its job if that is forgotten too. `only` asks about one job.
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
