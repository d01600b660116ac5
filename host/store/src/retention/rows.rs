//! Purges old rows from the ledgers of destinations that set `keep_rows`. It removes the entries of a
//! batch, and keeps the batch itself.

use super::owner::{OwnerSession, sort};
use crate::database::error::StoreError;

/// Returns the ids of the ledgers whose destinations set `keep_rows`.
pub async fn expiring_ledgers(session: &mut OwnerSession) -> Result<Vec<i32>, StoreError> {
    let query = sqlx::query_scalar!(
        "-- store::expiring_ledgers
         SELECT known.id FROM ledgers AS known JOIN destinations ON destinations.id = destination_id
         WHERE rules #>> '{rows,keep_seconds}' IS NOT NULL ORDER BY known.id"
    );
    query.fetch_all(&mut session.0).await.map_err(sort)
}

#[derive(Debug, Clone, Copy, Default)]
pub struct PurgedRows {
    pub removed: u64,
    /// These are old enough, but their keys stay because the query may still return them.
    pub kept: u64,
}

/// Removes the old entries of one ledger. Each chunk has its own short transaction, so a build waits for at most one.
pub async fn purge_rows(session: &mut OwnerSession, ledger: i32, dry_run: bool) -> Result<PurgedRows, StoreError> {
    // The time is passed as text, because it can be infinite.
    let chunks = sqlx::query!(
        r#"-- store::rows_to_purge
           SELECT batch AS "batch!", chunk AS "chunk!", read_before::text AS "read_before!" FROM rows_to_purge($1) ORDER BY 1, 2"#,
        ledger
    );
    let mut all = PurgedRows::default();
    for (index, one) in chunks.fetch_all(&mut session.0).await.map_err(sort)?.into_iter().enumerate() {
        let purge = sqlx::query!(
            "-- store::purge_rows
             SELECT removed, kept FROM purge_rows($1, $2, $3::text::timestamptz, $4)",
            one.batch,
            one.chunk,
            one.read_before,
            dry_run
        );
        let purged = purge.fetch_one(&mut session.0).await.map_err(sort)?;
        // The audit entry commits with the first chunk, so that an interrupted purge is in the audit log too.
        if index == 0 && purged.removed.is_some() && !dry_run {
            audit(session, ledger).await?;
        }
        session.end_batch(!dry_run).await?;
        let Some((removed, kept)) = purged.removed.zip(purged.kept) else { break };
        all.removed += removed.unsigned_abs();
        all.kept += kept.unsigned_abs();
    }
    Ok(all)
}

async fn audit(session: &mut OwnerSession, ledger: i32) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::audit_purged_rows
         INSERT INTO audit (tenant_id, actor, action, target, origin, outcome)
         SELECT tenant_id, session_user, 'retention.purge', 'the record of old rows of ' || name,
                coalesce(host(inet_client_addr()), 'local socket'), 'Done'
         FROM ledgers AS known JOIN destinations ON destinations.id = destination_id WHERE known.id = $1",
        ledger
    );
    query.execute(&mut session.0).await.map(drop).map_err(sort)
}
