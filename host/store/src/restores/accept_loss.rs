//! Records a person's acceptance of what a restore or failover lost, which lets jobs in recovery mode continue.
//!
//! An acceptance applies to the system identifier and timeline that the database has at that moment. A later failover
//! needs a new one, unless it was accepted in advance (`in_advance`). Acceptances are append-only, and a later one does
//! not override an earlier doubt: once a job's publish fence may have been lost, only an acceptance for that very job
//! can declare it intact.
//!
//! Nothing here can check that the person is right. If somebody wrongly declares that no publish fence was lost, the
//! host may record a delivered file as not delivered.

use uuid::Uuid;

use crate::database::error::StoreError;
use crate::database::pools::Pool;

/// What an acceptance is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LossOf {
    /// This job only.
    Job(Uuid),
    /// All jobs. With `in_advance`, later failovers of this system are accepted too, because the standby is synchronous.
    All { in_advance: bool },
}

/// A person's statement of what a restore or failover lost.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LossAcceptance {
    pub of: LossOf,
    /// No publish fence was lost, so that an absent fence proves again that nothing was published.
    pub fences_intact: bool,
    /// What was lost.
    pub statement: String,
    /// The person.
    pub accepted_by: String,
}

/// What came of an acceptance.
#[must_use = "only `Recorded` lets anything move"]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LossAcceptanceOutcome {
    /// It was recorded for the database's present system identifier and timeline.
    Recorded { system: i64, timeline: i64 },
    /// There is no such job. Nothing was written.
    NoSuchJob,
    /// No restore or failover has affected the job, or any job, so there is nothing to accept. Nothing was written.
    NothingLost,
    /// The statement or the person's name is empty. Nothing was written.
    WordsMissing,
}

/// Records an acceptance. Repeating this after a lost reply is safe, because a second identical row changes nothing.
pub async fn accept_loss(pool: &Pool, acceptance: LossAcceptance) -> Result<LossAcceptanceOutcome, StoreError> {
    const ACT: &str = "accept_loss";
    let (statement, accepted_by) = (acceptance.statement.trim(), acceptance.accepted_by.trim());
    if statement.is_empty() || accepted_by.is_empty() {
        return Ok(LossAcceptanceOutcome::WordsMissing);
    }
    let (job, in_advance) = match acceptance.of {
        LossOf::Job(job) => (Some(job), false),
        LossOf::All { in_advance } => (None, in_advance),
    };
    let mut connection = pool.acquire(ACT).await?;
    let recorded = sqlx::query!(
        "-- store::accept_loss
         INSERT INTO accepted_losses (job_id, system, timeline, in_advance, fences_intact, statement, accepted_by)
         SELECT $1, here.system, here.timeline, $2, $3, $4, $5
         FROM database_history() AS here
         WHERE $2
            OR ($1::uuid IS NULL AND installation_in_recovery_mode())
            OR EXISTS (SELECT FROM export_jobs AS job
                       WHERE ($1::uuid IS NULL OR job.id = $1)
                         AND ((job.known_system, job.known_timeline) IS DISTINCT FROM (here.system, here.timeline)
                              OR installation_in_recovery_mode()))
         RETURNING system, timeline",
        job,
        in_advance,
        acceptance.fences_intact,
        statement,
        accepted_by
    )
    .fetch_optional(&mut *connection)
    .await
    .map_err(|error| StoreError::sort(ACT, error))?;
    if let Some(row) = recorded {
        return Ok(LossAcceptanceOutcome::Recorded { system: row.system, timeline: row.timeline });
    }
    let Some(job) = job else { return Ok(LossAcceptanceOutcome::NothingLost) };
    let exists = sqlx::query_scalar!(
        r#"-- store::accept_loss, after a refusal
           SELECT EXISTS (SELECT FROM export_jobs WHERE id = $1) AS "exists!""#,
        job
    )
    .fetch_one(&mut *connection)
    .await
    .map_err(|error| StoreError::sort(ACT, error))?;
    Ok(if exists { LossAcceptanceOutcome::NothingLost } else { LossAcceptanceOutcome::NoSuchJob })
}
