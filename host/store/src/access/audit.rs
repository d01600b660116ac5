//! The audit log of requests. An entry is written before the request's work begins, so that a crash cannot hide an
//! action.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sqlx::types::Json;
use time::OffsetDateTime;
use uuid::Uuid;
use waybill_rules::verbs::Sum;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;
use crate::database::storable;
use crate::database::timestamp::Timestamp;
use crate::piece_content;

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
    /// The delivery key of `job`, or else the destination's name if the target is its id.
    pub target_name: Option<String>,
    /// The destination that the entry is about, or that of its job or answer.
    pub destination_name: Option<String>,
    /// The partner of that destination.
    pub partner: Option<String>,
    pub reason: Option<String>,
    /// What else the person stated, by the request's fields: the evidence of a settlement, a serial number, a period.
    #[serde(default)]
    #[schemars(with = "BTreeMap<String, String>")]
    pub stated: Json<BTreeMap<String, String>>,
    /// The client's address and token, or the database role and its address. It is empty for a decision about rows.
    pub origin: String,
    /// `Done`, or the code of the response. Null while the request is under way, or if it was interrupted.
    pub outcome: Option<String>,
    pub request_id: Option<String>,
    /// The job that the entry is about, or whose rows it is about.
    pub job: Option<Uuid>,
    /// Null unless the entry is a decision that has taken effect.
    pub decision: Option<DecisionClass>,
    /// How many rows the decision covers, if that is known.
    pub rows: Option<i64>,
    /// Their amounts, as far as they are known. For a piece or a decision about rows, `amount` is `***` unless the
    /// caller has the role `downloader`.
    #[serde(default)]
    #[schemars(with = "Vec<Sum>")]
    pub sums: Json<Vec<Sum>>,
}

/// What a person has decided.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema, sqlx::Type)]
#[serde(rename_all = "snake_case")]
#[sqlx(type_name = "text", rename_all = "snake_case")]
pub enum DecisionClass {
    Approval,
    /// An approver has refused a file.
    Refusal,
    /// A file that was not delivered has got a new job.
    Retry,
    Resend,
    /// Rows go into the next file, although they were sent, refused, missed or on hold.
    RowsToSend,
    /// Rows are written off or skipped.
    WriteOff,
    Settlement,
    GiveUp,
    Cancellation,
    /// The entry's `action` says what it is.
    Other,
}

impl DecisionClass {
    pub const ALL: [Self; 10] = [
        Self::Approval,
        Self::Refusal,
        Self::Retry,
        Self::Resend,
        Self::RowsToSend,
        Self::WriteOff,
        Self::Settlement,
        Self::GiveUp,
        Self::Cancellation,
        Self::Other,
    ];

    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Approval => "approval",
            Self::Refusal => "refusal",
            Self::Retry => "retry",
            Self::Resend => "resend",
            Self::RowsToSend => "rows_to_send",
            Self::WriteOff => "write_off",
            Self::Settlement => "settlement",
            Self::GiveUp => "give_up",
            Self::Cancellation => "cancellation",
            Self::Other => "other",
        }
    }
}

/// Records a request, with its outcome if that is known already.
pub async fn record(pool: &Pool, entry: &NewEntry, outcome: Option<&str>) -> Result<i64, StoreError> {
    record_with_statements(pool, entry, &BTreeMap::new(), outcome).await
}

/// Records a request like [`record`], with what the person stated besides the reason. A decision about a file that is
/// about to be carried out also gets its rows and amounts.
pub async fn record_with_statements(
    pool: &Pool,
    entry: &NewEntry,
    stated: &BTreeMap<String, String>,
    outcome: Option<&str>,
) -> Result<i64, StoreError> {
    let stated: BTreeMap<_, _> = stated.iter().map(|(field, words)| (field, storable::text(words))).collect();
    let query = sqlx::query_scalar!(
        "-- store::record_audit
        INSERT INTO audit (tenant_id, actor, action, target, detail, origin, request_id, outcome)
        SELECT $1, $2, $3, left($4, 200),
               jsonb_build_object('reason', $5::text, 'stated', $9::jsonb)
                   || jsonb_strip_nulls(jsonb_build_object('figures', CASE WHEN $8::text IS NULL THEN figures_to_record($1, $3, $4) END)),
               $6, $7, $8
        RETURNING id",
        entry.tenant,
        entry.actor,
        entry.action,
        storable::text(&entry.target),
        entry.reason.as_deref().map(storable::text),
        entry.origin,
        entry.request_id,
        outcome,
        Json(stated) as _
    );
    run!(pool, "record_audit", query.fetch_one)
}

/// Adds the outcome to an entry that has none yet.
pub async fn finish(pool: &Pool, entry: i64, outcome: &str) -> Result<(), StoreError> {
    let query = sqlx::query_scalar!(
        "-- store::finish_audit
        SELECT finish_audit($1, $2)",
        entry,
        outcome
    );
    run!(pool, "finish_audit", query.fetch_one).map(drop)
}

/// Describes this database connection by its address and role. That is the origin of a request that is made directly at
/// the database, and not over HTTP.
pub async fn own_origin(pool: &Pool) -> Result<String, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::own_origin
        SELECT format('%s, login %s', coalesce(host(inet_client_addr()), 'local socket'), session_user) AS "origin!""#
    );
    run!(pool, "own_origin", query.fetch_one)
}

/// Selects the entries to list. A field that is `None` allows all.
#[derive(Debug, Default)]
pub struct AuditFilter {
    pub tenants: Option<Vec<Uuid>>,
    /// An entry's target as it was recorded, or the delivery key of a job that is the target. The name of a partner or
    /// a destination also selects the entries about its jobs and answers.
    pub target: Option<String>,
    pub actor: Option<String>,
    pub action: Option<String>,
    /// Lists these decisions in place of requests.
    pub decisions: Option<Vec<DecisionClass>>,
    pub since: Option<OffsetDateTime>,
    pub before: Option<OffsetDateTime>,
}

/// Lists entries, newest first. `after` is the id of the last entry of the previous page.
pub async fn list(
    pool: &Pool,
    filter: &AuditFilter,
    after: Option<i64>,
    most: u16,
) -> Result<Vec<AuditEntry>, StoreError> {
    let decisions: Option<Vec<_>> =
        filter.decisions.as_ref().map(|all| all.iter().map(|one| one.as_str().to_owned()).collect());
    let unmasked = piece_content::unmasked_tenants();
    let query = sqlx::query_file_as!(
        AuditEntry,
        "src/access/list_audit.sql",
        filter.tenants.as_deref(),
        filter.target,
        after,
        i64::from(most),
        filter.actor,
        filter.action,
        filter.since,
        filter.before,
        decisions.as_deref(),
        unmasked.as_deref(),
        piece_content::MASK
    );
    run!(pool, "list_audit", query.fetch_all)
}

/// When a person last accepted a restore or failover that may have lost entries.
pub async fn last_loss(pool: &Pool) -> Result<Option<Timestamp>, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::last_loss_of_audit
           SELECT max(recorded_at) AS "at: Timestamp" FROM accepted_losses WHERE job_id IS NULL AND NOT (in_advance AND fences_intact)"#
    );
    run!(pool, "last_loss_of_audit", query.fetch_one)
}
