//! Binds each scheduled job to the queries that were active when it was created.
//!
//! If the queries change while the job is queued, it waits for a host that still has the earlier ones, or for a person
//! to approve the new ones.

use uuid::Uuid;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

/// The queries that were active when a scheduled job was created, or that a person approved for it.
#[derive(Debug, Clone)]
pub struct BoundQueries {
    /// The digest of those queries. It is `None` after an upgrade, until a host with the newest revision has started.
    pub digest: Option<String>,
    /// The name of the job's schedule, unless that was removed.
    pub schedule: Option<String>,
    /// The parameters that the schedule gave it.
    pub scope_keys: Vec<String>,
    /// A running host has them in its bundle.
    pub are_served: bool,
    /// The job is queued, and the active version has other queries.
    pub awaits_approval: bool,
    /// The active queries use `:period_start` or `:period_end`.
    pub current_use_period: bool,
}

/// Reads the queries to which a job is bound. `None` for a job that no schedule created.
pub async fn bound_queries(pool: &Pool, job: Uuid) -> Result<Option<BoundQueries>, StoreError> {
    let query = sqlx::query_as!(
        BoundQueries,
        r#"-- store::bound_queries
           SELECT bound.query_digest AS digest, bound.scope_keys, (SELECT name FROM schedules WHERE chain = bound.chain) AS schedule,
                  awaits_query_approval(bound) AS "awaits_approval!",
                  EXISTS (SELECT FROM served_versions AS served JOIN destination_versions AS version USING (destination_id, digest)
                          WHERE destination_id = bound.destination_id AND version.query_digest = bound.query_digest
                            AND is_still_served(served)) AS "are_served!",
                  EXISTS (SELECT FROM destination_versions
                          WHERE destination_id = bound.destination_id AND active_since IS NOT NULL
                            AND parameters && '{period_start,period_end}') AS "current_use_period!"
           FROM scheduled_jobs AS bound JOIN export_jobs AS job ON job.id = bound.job_id AND job.destination_id = bound.destination_id
           WHERE bound.job_id = $1"#,
        job
    );
    run!(pool, "bound_queries", query.fetch_optional)
}

/// A queued job that was created for other queries than the active ones.
#[derive(Debug)]
pub struct OutdatedJob {
    pub job: Uuid,
    pub chain: Option<Uuid>,
    pub destination: Uuid,
    pub destination_name: String,
}

/// Lists the outdated jobs of one tenant or of all, oldest first.
pub async fn outdated(pool: &Pool, tenant: Option<Uuid>) -> Result<Vec<OutdatedJob>, StoreError> {
    let query = sqlx::query_as!(
        OutdatedJob,
        "-- store::outdated_jobs
         SELECT job.id AS job, bound.chain, destination.id AS destination, destination.name AS destination_name
         FROM export_jobs AS job
         JOIN scheduled_jobs AS bound ON bound.job_id = job.id AND bound.destination_id = job.destination_id
         JOIN destinations AS destination ON destination.id = job.destination_id
         WHERE job.status = 'Queued' AND coalesce(job.tenant_id = $1, true) AND awaits_query_approval(bound)
         ORDER BY job.created_at",
        tenant
    );
    run!(pool, "outdated_jobs", query.fetch_all)
}

/// Lets these jobs run with the active queries, and returns those that were waiting for this approval.
pub async fn approve_queries(pool: &Pool, jobs: &[Uuid]) -> Result<Vec<Uuid>, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::approve_queries
           SELECT approve_queries($1) AS "job!""#,
        jobs
    );
    run!(pool, "approve_queries", query.fetch_all)
}

/// True if the job exports a period of a schedule.
pub async fn is_scheduled(pool: &Pool, job: Uuid) -> Result<bool, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::is_scheduled
           SELECT EXISTS (SELECT FROM scheduled_jobs WHERE job_id = $1) AS "is!""#,
        job
    );
    run!(pool, "is_scheduled", query.fetch_one)
}
