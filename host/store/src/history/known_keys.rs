//! Finds out which identifiers in a partner's acknowledgments are delivery keys.

use std::collections::BTreeSet;

use uuid::Uuid;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

/// Those of `keys` that are the key of a delivery. Tenants that share the destination's endpoint may share a folder of answers,
/// so their keys count too.
pub async fn known_keys(
    pool: &Pool,
    destination: Uuid,
    keys: BTreeSet<String>,
) -> Result<BTreeSet<String>, StoreError> {
    if keys.is_empty() {
        return Ok(keys);
    }
    let keys = Vec::from_iter(keys);
    let query = sqlx::query_scalar!(
        "-- store::known_keys
         SELECT delivery_key FROM deliveries
         WHERE delivery_key = ANY ($2)
           AND tenant_id IN (SELECT member.tenant_id
                             FROM destinations AS own
                             JOIN destinations AS member ON lower(member.endpoint) = lower(own.endpoint)
                             WHERE own.id = $1)",
        destination,
        &keys
    );
    Ok(run!(pool, "known_keys", query.fetch_all)?.into_iter().collect())
}
