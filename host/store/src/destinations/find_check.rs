//! Finds the server check on which an attempt can rely.

use uuid::Uuid;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::destinations::keep_check::ServerFindings;

/// Returns the findings of the latest check with this server fingerprint and this digest of the destination. Returns
/// `None` if there is no such check or it proved nothing. The server must then be checked again.
pub async fn find_check(
    pool: &Pool,
    destination: Uuid,
    checked: &str,
    fingerprint: &str,
) -> Result<Option<ServerFindings>, StoreError> {
    const ACT: &str = "find_check";
    let mut connection = pool.acquire(ACT).await?;
    let latest = sqlx::query!(
        "-- store::find_check
         SELECT proof, seen FROM server_checks
         WHERE destination_id = $1 AND checked = $2 AND server_fingerprint = $3 AND finished_at IS NOT NULL
         ORDER BY finished_at DESC LIMIT 1",
        destination,
        checked,
        fingerprint
    )
    .fetch_optional(&mut *connection)
    .await
    .map_err(|error| StoreError::sort(ACT, error))?;
    Ok(latest.and_then(|latest| Some(ServerFindings { proof: latest.proof?, seen: latest.seen? })))
}
