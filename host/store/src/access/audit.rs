//! The audit of requests. An entry is written before the work, so that a crash cannot hide an action.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;
use crate::database::storable;
use crate::database::timestamp::Timestamp;

#[derive(Debug, Clone)]
pub struct NewEntry {
    pub tenant: Option<Uuid>,
    pub actor: String,
    pub action: &'static str,
    pub target: String,
    pub reason: Option<String>,
    pub origin: String,
    pub request_id: String,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct AuditEntry {
    pub id: i64,
    pub recorded_at: Timestamp,
    pub tenant: Option<Uuid>,
    pub actor: String,
    pub action: String,
    pub target: String,
    /// The delivery key or the destination's name, if the target is the id of one.
    pub target_name: Option<String>,
    pub reason: Option<String>,
    /// The client's address and token, or the database login and its address.
    pub origin: String,
    /// `Done`, or the answer's code. Null while the request is under way, or if it was interrupted.
    pub outcome: Option<String>,
    pub request_id: Option<String>,
}

/// Records a request, with its outcome if that is known already.
pub async fn record(pool: &Pool, entry: &NewEntry, outcome: Option<&str>) -> Result<i64, StoreError> {
    let query = sqlx::query_scalar!(
        "-- store::record_audit
        INSERT INTO audit (tenant_id, actor, action, target, detail, origin, request_id, outcome)
        VALUES ($1, $2, $3, left($4, 200), jsonb_build_object('reason', $5::text), $6, $7, $8)
        RETURNING id",
        entry.tenant,
        entry.actor,
        entry.action,
        storable::text(&entry.target),
        entry.reason.as_deref().map(storable::text),
        entry.origin,
        entry.request_id,
        outcome
    );
    run!(pool, "record_audit", query.fetch_one)
}

pub async fn finish(pool: &Pool, entry: i64, outcome: &str) -> Result<(), StoreError> {
    let query = sqlx::query_scalar!(
        "-- store::finish_audit
        SELECT finish_audit($1, $2)",
        entry,
        outcome
    );
    run!(pool, "finish_audit", query.fetch_one).map(drop)
}

/// The origin of a request that is made at the database itself.
pub async fn own_origin(pool: &Pool) -> Result<String, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::own_origin
        SELECT format('%s, login %s', coalesce(host(inet_client_addr()), 'local socket'), session_user) AS "origin!""#
    );
    run!(pool, "own_origin", query.fetch_one)
}

/// Newest first. `tenants`: only theirs.
pub async fn list(
    pool: &Pool,
    tenants: Option<&[Uuid]>,
    target: Option<&str>,
    before: Option<i64>,
    most: u16,
) -> Result<Vec<AuditEntry>, StoreError> {
    let query = sqlx::query_as!(
        AuditEntry,
        r#"-- store::list_audit
        SELECT id, recorded_at, tenant_id AS tenant, actor, action, target, detail ->> 'reason' AS reason,
               origin AS "origin!", outcome, request_id,
                  CASE WHEN target ~ '^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$' THEN coalesce(
                      (SELECT delivery_key FROM export_jobs WHERE id = target::uuid AND tenant_id = audit.tenant_id),
                      (SELECT name FROM destinations WHERE id = target::uuid AND tenant_id = audit.tenant_id)) END AS target_name
        FROM audit
        WHERE origin IS NOT NULL AND id < $3
          AND ($1::uuid[] IS NULL OR tenant_id = ANY ($1))
          AND ($2::text IS NULL OR target = ANY ($2 || ARRAY(
                 SELECT id::text FROM destinations WHERE name = $2 AND coalesce(tenant_id = ANY ($1), true)
                 UNION ALL
                 SELECT id::text FROM export_jobs
                 WHERE delivery_key = $2 AND tenant_id = ANY (coalesce($1, ARRAY(SELECT tenant_id FROM destinations))))))
        ORDER BY id DESC
        LIMIT $4"#,
        tenants,
        target,
        before.unwrap_or(i64::MAX),
        i64::from(most)
    );
    run!(pool, "list_audit", query.fetch_all)
}
