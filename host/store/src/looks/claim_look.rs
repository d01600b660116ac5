//! Claims a due check of the partner's server (a "look"). The claim is a lease, so that only one reconciler at a time
//! works on an attempt.

use std::time::Duration;

use uuid::Uuid;

use crate::database::error::StoreError;
use crate::database::pools::Pool;

/// Why the partner's server is checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Purpose {
    /// To settle an unknown outcome. The checks go on until it is settled.
    Outcome,
    /// For an acknowledgment that may still come, until the contract's period ends.
    Acknowledgment,
}

#[derive(Debug, thiserror::Error)]
#[error("a look is for an outcome or for an acknowledgment")]
struct NoPurpose;

/// A due check, which this reconciler holds until its lease ends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DueLook {
    pub job: Uuid,
    pub attempt: Uuid,
    pub destination: Uuid,
    pub purpose: Purpose,
    /// The number of earlier checks.
    pub looks: u32,
    /// What the previous check found.
    pub last_found: Option<serde_json::Value>,
    /// True if the period for an acknowledgment has ended, so that this is the last check for one.
    pub last: bool,
    /// The token of this reconciliation lease. Every write under the lease must present it.
    pub token: Uuid,
}

/// How long a check is reserved for hosts that serve its destination. After that, any host may take it if the outcome
/// can be settled without contacting the partner.
const LONG_OVERDUE: Duration = Duration::from_mins(10);

/// Claims the check that has been due longest at one of these destinations, with unknown outcomes first. At other
/// destinations, it takes only a long overdue check of an attempt that never passed the publish fence. Returns `None`
/// if there is none.
pub async fn claim_look(
    pool: &Pool,
    owner: &str,
    destinations: &[Uuid],
    lease: Duration,
) -> Result<Option<DueLook>, StoreError> {
    const ACT: &str = "claim_look";
    let token = Uuid::new_v4();
    let mut connection = pool.acquire(ACT).await?;
    let row = sqlx::query_file!(
        "src/looks/claim_look.sql",
        owner,
        token,
        lease.as_secs_f64(),
        destinations,
        LONG_OVERDUE.as_secs_f64()
    )
    .fetch_optional(&mut *connection)
    .await
    .map_err(|error| StoreError::sort(ACT, error))?;
    let Some(row) = row else { return Ok(None) };
    Ok(Some(DueLook {
        job: row.job_id,
        attempt: row.attempt_id,
        destination: row.destination_id,
        purpose: match row.purpose.as_str() {
            "outcome" => Purpose::Outcome,
            "acknowledgment" => Purpose::Acknowledgment,
            _ => return Err(StoreError::unreadable(ACT, NoPurpose)),
        },
        looks: u32::try_from(row.looks).map_err(|error| StoreError::unreadable(ACT, error))?,
        last_found: row.last_found,
        last: row.last,
        token,
    }))
}
