//! Reads destinations with their active versions. The plan for a configuration change reads them before and after it
//! tries the change, and compares the two.

use std::collections::BTreeMap;

use serde_json::Value;
use sqlx::types::Json;
use uuid::Uuid;
use waybill_rules::rows::RowsWait;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;
use crate::rows::change::LedgerChange;

/// A destination with its active version. The columns of `destinations` and `destination_versions` explain the fields.
#[derive(Debug)]
pub struct ActiveVersion {
    pub id: Uuid,
    pub tenant: Uuid,
    pub name: String,
    pub partner: String,
    pub enabled: bool,
    pub revision: i32,
    pub manifest: Value,
    pub rules: Value,
    pub digests: Value,
    /// The digest of the active version. It is absent if only an early release has served the destination.
    pub digest: Option<String>,
    /// The digest of its queries. It is absent if only an early release has served the destination.
    pub query_digest: Option<String>,
    /// Identifies where its files go. It is absent if only an early release has served the destination.
    pub receiver: Option<String>,
    pub description: Json<BTreeMap<String, String>>,
    /// Whether a host that has its bundle is running. `None` if every host has dropped the bundle.
    pub is_served: Option<bool>,
    pub rows_wait: Option<Json<RowsWait>>,
    /// What has changed about the ledger's source, key or receiver, if that is the reason for `rows_wait`.
    pub what_has_changed: Option<Json<LedgerChange>>,
    pub queued_jobs: i64,
    pub unknown_outcomes: i64,
}

/// Lists the destinations in `only`, or all of them, by partner and name.
pub async fn list(pool: &Pool, only: Option<&[Uuid]>) -> Result<Vec<ActiveVersion>, StoreError> {
    let query = sqlx::query_as!(
        ActiveVersion,
        r#"-- store::list_active
           SELECT id AS "id!", tenant_id AS "tenant!", name AS "name!", partner AS "partner!", enabled AS "enabled!",
                  own.revision AS "revision!", manifest AS "manifest!", rules AS "rules!", digests AS "digests!",
                  digest AS "digest?", query_digest AS "query_digest?", receiver, coalesce(description, '{}') AS "description!: _",
                  (SELECT bool_or(is_still_served(served)) FROM served_versions AS served WHERE destination_id = own.id) AS is_served,
                  to_jsonb(why_rows_wait(id)) AS "rows_wait: _", describe_ledger_question(id) AS "what_has_changed: _",
                  (SELECT count(*) FROM export_jobs WHERE destination_id = own.id AND status = 'Queued' AND member_of IS NULL) AS "queued_jobs!",
                  (SELECT count(*) FROM export_jobs WHERE destination_id = own.id AND status = 'OutcomeUnknown') AS "unknown_outcomes!"
           FROM destinations AS own LEFT JOIN destination_versions ON destination_id = id AND active_since IS NOT NULL
           WHERE coalesce(id = ANY ($1), true) ORDER BY partner, name"#,
        only
    );
    run!(pool, "list_active", query.fetch_all)
}

/// Returns up to `most` of the oldest queued jobs of these destinations, taking one from each destination in rotation.
pub async fn queued_jobs(pool: &Pool, destinations: &[Uuid], most: u16) -> Result<Vec<Uuid>, StoreError> {
    let query = sqlx::query_scalar!(
        "-- store::oldest_queued_jobs
         SELECT id FROM export_jobs WHERE destination_id = ANY ($1) AND status = 'Queued' AND member_of IS NULL
         ORDER BY row_number() OVER (PARTITION BY destination_id ORDER BY created_at) LIMIT $2",
        destinations,
        i64::from(most)
    );
    run!(pool, "oldest_queued_jobs", query.fetch_all)
}
