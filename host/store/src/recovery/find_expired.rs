//! Finds attempts whose lease has expired. The scan only proposes candidates, and the takeover checks every condition
//! again.
//!
//! Some attempts cannot be taken over yet, because the partner does not respond or a person must first accept a
//! restore. The scan uses keyset pagination, so that these never hide the attempts after them.

use time::OffsetDateTime;
use uuid::Uuid;
use waybill_rules::job::status::Status;

use crate::database::error::{StoreError, stored};
use crate::database::pools::Pool;

const ACT: &str = "find_expired";

/// An attempt whose lease has expired.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExpiredAttempt {
    pub job: Uuid,
    pub attempt: Uuid,
    pub tenant: Uuid,
    pub destination: Uuid,
    /// The worker that stopped renewing the lease.
    pub worker: String,
    pub standing: AttemptStage,
    /// False after a failover or restore that nobody has accepted for this job. Every takeover is then refused.
    pub history_known: bool,
    lease_expires_at: OffsetDateTime,
}

/// Which side of cutoff 2 the attempt was on when its lease expired.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AttemptStage {
    /// Before cutoff 2, so nothing was sent to the partner.
    Running { stop_requested: bool, attempt_count: i32 },
    /// After cutoff 2, so only evidence can show whether the file arrived.
    Delivering { publish_intended: bool },
}

/// The takeover that fits an expired attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum TakeOverKind {
    Requeue,
    Stop,
    Exhaust,
    Resolve,
}

/// The cursor from which the scan continues.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ExpiredAfter {
    lease_expires_at: OffsetDateTime,
    job: Uuid,
}

impl ExpiredAttempt {
    /// Which takeover to try, with attempts capped at this number.
    pub const fn case(&self, max_attempts: i32) -> TakeOverKind {
        match self.standing {
            AttemptStage::Running { stop_requested: true, .. } => TakeOverKind::Stop,
            AttemptStage::Running { stop_requested: false, attempt_count } if attempt_count >= max_attempts => {
                TakeOverKind::Exhaust
            }
            AttemptStage::Running { stop_requested: false, .. } => TakeOverKind::Requeue,
            AttemptStage::Delivering { .. } => TakeOverKind::Resolve,
        }
    }

    /// The cursor that continues the scan after this attempt.
    pub const fn place(&self) -> ExpiredAfter {
        ExpiredAfter { lease_expires_at: self.lease_expires_at, job: self.job }
    }
}

/// Returns the next `most` attempts with an expired lease, in order of expiry. An empty page ends the scan.
pub async fn find_expired(
    pool: &Pool,
    after: Option<ExpiredAfter>,
    most: u16,
) -> Result<Vec<ExpiredAttempt>, StoreError> {
    let mut connection = pool.acquire(ACT).await?;
    let rows = sqlx::query!(
        r#"-- store::find_expired
           SELECT id,
                  tenant_id,
                  destination_id,
                  status,
                  attempt_id AS "attempt_id!",
                  spent_attempts(id, attempt_count) AS "attempt_count!",
                  claimed_by AS "claimed_by!",
                  lease_expires_at AS "lease_expires_at!",
                  stop_request_id IS NOT NULL AS "stop_requested!",
                  publish_intended_at IS NOT NULL AS "publish_intended!",
                  history_is_known(id, known_system, known_timeline, false) AS "history_known!"
           FROM export_jobs
           WHERE status IN ('Running', 'Delivering')
             AND lease_expires_at < clock_timestamp()
             AND (lease_expires_at, id) > (coalesce($1::timestamptz, '-infinity'), $2::uuid)
           ORDER BY lease_expires_at, id
           LIMIT $3"#,
        after.map(|after| after.lease_expires_at),
        after.map_or(Uuid::nil(), |after| after.job),
        i64::from(most)
    )
    .fetch_all(&mut *connection)
    .await
    .map_err(|error| StoreError::sort(ACT, error))?;
    rows.into_iter()
        .map(|row| {
            let standing = match stored::<Status>(ACT, &row.status)? {
                Status::Delivering => AttemptStage::Delivering { publish_intended: row.publish_intended },
                // The statement selects no other status.
                Status::Running
                | Status::Queued
                | Status::Canceled
                | Status::Rejected
                | Status::Stopped
                | Status::Failed
                | Status::Completed
                | Status::OutcomeUnknown => {
                    AttemptStage::Running { stop_requested: row.stop_requested, attempt_count: row.attempt_count }
                }
            };
            Ok(ExpiredAttempt {
                job: row.id,
                attempt: row.attempt_id,
                tenant: row.tenant_id,
                destination: row.destination_id,
                worker: row.claimed_by,
                standing,
                history_known: row.history_known,
                lease_expires_at: row.lease_expires_at,
            })
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stop_request_comes_before_the_cap_and_nothing_past_cutoff_2_runs_again() {
        let expired = |standing| ExpiredAttempt {
            job: Uuid::nil(),
            attempt: Uuid::nil(),
            tenant: Uuid::nil(),
            destination: Uuid::nil(),
            worker: String::new(),
            standing,
            history_known: true,
            lease_expires_at: OffsetDateTime::UNIX_EPOCH,
        };
        let running = |stop_requested, attempt_count| expired(AttemptStage::Running { stop_requested, attempt_count });
        assert_eq!(running(true, 5).case(5), TakeOverKind::Stop);
        assert_eq!(running(false, 5).case(5), TakeOverKind::Exhaust);
        assert_eq!(running(false, 4).case(5), TakeOverKind::Requeue);
        for publish_intended in [false, true] {
            assert_eq!(expired(AttemptStage::Delivering { publish_intended }).case(5), TakeOverKind::Resolve);
        }
    }
}
