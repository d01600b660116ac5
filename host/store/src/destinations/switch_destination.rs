//! Enables or disables a destination, and records who did it and why in the same statement.
//!
//! Enabling succeeds only if the contract and the latest server check are still those on which the decision was based.

use uuid::Uuid;

use crate::database::error::StoreError;
use crate::database::pools::Pool;

/// A person's request to enable or disable a destination.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Switch {
    pub tenant: Uuid,
    pub destination: Uuid,
    pub switched_by: String,
    pub reason: String,
}

/// The result of enabling or disabling a destination.
#[must_use = "only `Switched` was written"]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SwitchOutcome {
    /// The switch was recorded. `before` says whether the destination was enabled until then.
    Switched { before: bool },
    /// The contract or the latest server check has changed since the decision. Nothing was written.
    Changed,
    /// The tenant has no such destination. Nothing was written.
    Absent,
}

/// Enables a destination, provided that `contract` is still its active contract and `check` its latest server check.
/// The nil id means that the destination has never had a check.
pub async fn enable_destination(
    pool: &Pool,
    switch: &Switch,
    contract: &serde_json::Value,
    check: Uuid,
) -> Result<SwitchOutcome, StoreError> {
    const ACT: &str = "enable_destination";
    let mut connection = pool.acquire(ACT).await?;
    let before = sqlx::query_file_scalar!(
        "src/destinations/enable_destination.sql",
        switch.tenant,
        switch.destination,
        switch.switched_by,
        switch.reason,
        contract,
        check
    )
    .fetch_optional(&mut *connection)
    .await
    .map_err(|error| StoreError::sort(ACT, error))?;
    if let Some(before) = before {
        return Ok(SwitchOutcome::Switched { before });
    }
    let exists = sqlx::query_scalar!(
        r#"-- store::enable_destination, after a refusal
           SELECT EXISTS (SELECT FROM destinations WHERE tenant_id = $1 AND id = $2) AS "exists!""#,
        switch.tenant,
        switch.destination
    )
    .fetch_one(&mut *connection)
    .await
    .map_err(|error| StoreError::sort(ACT, error))?;
    Ok(if exists { SwitchOutcome::Changed } else { SwitchOutcome::Absent })
}

/// Disables a destination. Its queued jobs wait, and jobs that are in progress finish.
pub async fn disable_destination(pool: &Pool, switch: &Switch) -> Result<SwitchOutcome, StoreError> {
    const ACT: &str = "disable_destination";
    let mut connection = pool.acquire(ACT).await?;
    let before = sqlx::query_file_scalar!(
        "src/destinations/disable_destination.sql",
        switch.tenant,
        switch.destination,
        switch.switched_by,
        switch.reason
    )
    .fetch_optional(&mut *connection)
    .await
    .map_err(|error| StoreError::sort(ACT, error))?;
    Ok(before.map_or(SwitchOutcome::Absent, |before| SwitchOutcome::Switched { before }))
}
