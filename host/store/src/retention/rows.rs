//! Purges the record of rows, at destinations that have set `keep_rows`. The batches stay, and their entries go.

use super::owner::{OwnerSession, sort};
use crate::database::error::StoreError;

/// The records whose destinations have set `keep_rows`.
pub async fn expiring_records(session: &mut OwnerSession) -> Result<Vec<i32>, StoreError> {
    let query = sqlx::query_scalar!(
        "-- store::expiring_records
         SELECT known.id FROM row_records AS known JOIN destinations ON destinations.id = destination_id
         WHERE rules #>> '{rows,keep_seconds}' IS NOT NULL ORDER BY known.id"
    );
    query.fetch_all(&mut session.0).await.map_err(sort)
}

/// Removes the old entries of one record, and answers how many. A build waits for one short transaction at most.
pub async fn purge_rows(session: &mut OwnerSession, record: i32, dry_run: bool) -> Result<u64, StoreError> {
    let chunks = sqlx::query!(
        r#"-- store::rows_to_purge
           SELECT batch AS "batch!", chunk AS "chunk!" FROM rows_to_purge($1) ORDER BY 1, 2"#,
        record
    );
    let mut all = 0;
    for one in chunks.fetch_all(&mut session.0).await.map_err(sort)? {
        let purge = sqlx::query_scalar!(
            "-- store::purge_rows
             SELECT purge_rows($1, $2, $3)",
            one.batch,
            one.chunk,
            dry_run
        );
        let removed = purge.fetch_one(&mut session.0).await.map_err(sort)?;
        // The entry commits with the first rows, so that an interrupted purge is in the audit too.
        if all == 0 && removed > Some(0) && !dry_run {
            audit(session, record).await?;
        }
        session.end_batch(!dry_run).await?;
        let Some(removed) = removed else { break };
        all += removed.unsigned_abs();
    }
    Ok(all)
}

async fn audit(session: &mut OwnerSession, record: i32) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::audit_purged_rows
         INSERT INTO audit (tenant_id, actor, action, target, origin, outcome)
         SELECT tenant_id, session_user, 'retention.purge', 'the record of old rows of ' || name,
                coalesce(host(inet_client_addr()), 'local socket'), 'Done'
         FROM row_records AS known JOIN destinations ON destinations.id = destination_id WHERE known.id = $1",
        record
    );
    query.execute(&mut session.0).await.map(drop).map_err(sort)
}
