//! Reads a tenant's ledgers, and the history of single rows in them.

use serde::Deserialize;
use uuid::Uuid;
use waybill_rules::ids::TenantId;
use waybill_rules::job::facts::Sha256;
use waybill_rules::rows::{RowsWait, SendRule};

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::{run, run_by_index};
use crate::database::timestamp::Timestamp;

/// The ledger of one query of a destination.
#[derive(Clone, Deserialize)]
pub struct Ledger {
    pub id: i32,
    pub destination: Uuid,
    pub query: String,
    pub row_key: Vec<String>,
    pub send: SendRule,
    /// The secret with which the ledger's digests are made. It is no hash, but has the length and notation of a
    /// SHA-256.
    pub secret: Sha256,
    /// The destination's active version lacks this query, or gives it another `row_key`.
    pub is_retired: bool,
}

/// Lists the ledgers of a tenant, or of one of its destinations. Only the database roles of the API, of workers and of
/// the corrector can call this, because it reads the ledgers' secrets.
pub async fn of_tenant(
    pool: &Pool,
    TenantId(tenant): TenantId,
    destination: Option<Uuid>,
) -> Result<Vec<Ledger>, StoreError> {
    const ACT: &str = "ledgers";
    let query = sqlx::query_scalar!(
        r#"-- store::ledgers
           SELECT coalesce(jsonb_agg(jsonb_build_object(
                      'id', ledger.id, 'destination', destination_id, 'query', query, 'row_key', row_key, 'send', send,
                      'secret', encode(secret, 'hex'), 'is_retired', ledger.retired_at IS NOT NULL) ORDER BY ledger.id), '[]') AS "ledgers!"
           FROM ledgers AS ledger JOIN destinations ON destinations.id = destination_id
           WHERE tenant_id = $1 AND coalesce(destination_id = $2, true)"#,
        tenant,
        destination
    );
    serde_json::from_value(run!(pool, ACT, query.fetch_one)?).map_err(|error| StoreError::unreadable(ACT, error))
}

/// Why the destination's jobs wait for a person to confirm its ledgers, if they do.
pub async fn wait_of(pool: &Pool, destination: Uuid) -> Result<Option<RowsWait>, StoreError> {
    const ACT: &str = "wait_of_ledgers";
    let query = sqlx::query_scalar!(
        "-- store::wait_of_ledgers
         SELECT why_rows_wait($1)",
        destination
    );
    serde_json::from_value(run!(pool, ACT, query.fetch_one)?.into()).map_err(|error| StoreError::unreadable(ACT, error))
}

/// The outcome of the rows in a job's file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Fate {
    Arrived,
    InDoubt,
    /// They can still be sent by this job.
    Pending,
    /// They did not arrive, and are owed again. This is not a bank's return of a payment.
    Returned,
}

/// A job whose file contains a given row.
#[derive(Debug, Clone, Deserialize)]
pub struct JobWithRow {
    pub job: Uuid,
    pub delivery_key: String,
    pub status: String,
    pub fate: Fate,
    pub file: Option<String>,
    pub is_resend: bool,
    /// The file has arrived, but the last file of its set has not, and the partner has not answered it.
    pub is_unconfirmed: bool,
    /// When sending began or, if it has not, when the row was put into the file.
    pub at: Timestamp,
}

/// A person's decision to skip a row or to send it again.
#[derive(Debug, Clone, Deserialize)]
pub struct RowDecision {
    pub batch: i64,
    pub by: String,
    pub reason: String,
    pub at: Timestamp,
}

/// One row in one batch.
#[derive(Debug, Clone, Deserialize)]
pub struct RowEntry {
    pub key: Uuid,
    /// The digest of its values.
    pub digest: Option<i64>,
    pub send: SendRule,
    /// The jobs whose files contain this entry, the oldest first.
    pub carriers: Vec<JobWithRow>,
    pub skip: Option<RowDecision>,
    /// The decision to send the row again, if there is one.
    pub release: Option<RowDecision>,
}

/// The ledger entries of the rows with these key digests, the oldest first.
pub async fn entries(pool: &Pool, keys: &[Uuid]) -> Result<Vec<RowEntry>, StoreError> {
    const ACT: &str = "row_entries";
    let query = sqlx::query_scalar!(
        r#"-- store::row_entries
           WITH entry AS MATERIALIZED (SELECT entry.* FROM unnest($1::uuid[]) AS one, entries_of_row(one) AS entry),
           carrier AS MATERIALIZED (
               SELECT batch.id AS batch_id, positions, batch.held, (job).created_at, outcome_of_rows(job) AS fate, jsonb_build_object(
                   'job', (job).id, 'delivery_key', (job).delivery_key, 'status', (job).status, 'is_resend', (job).resends IS NOT NULL,
                   'is_unconfirmed', is_unconfirmed_member(job),
                   'file', coalesce((job).expected_file_name, (SELECT name FROM kept_files WHERE job_id = (job).id)),
                   'at', coalesce((job).publish_intended_at, (job).delivery_authorized_at, greatest((job).created_at, batch.began_at))) AS facts
               FROM row_batches AS batch, jobs_with_batch(batch) WHERE batch.id IN (SELECT batch_id FROM entry)),
           decision AS MATERIALIZED (
               SELECT id, jsonb_build_object('batch', id, 'by', decided_by, 'reason', reason, 'at', built_at) AS facts FROM row_batches
               WHERE id IN (SELECT batch_id FROM entry UNION SELECT released_by FROM entry) AND kind <> 'file' AND built_at IS NOT NULL)
           SELECT coalesce(jsonb_agg(jsonb_build_object(
                      'key', entry.key, 'digest', entry.digest, 'send', batch.send, 'skip', skip.facts, 'release', release.facts,
                      'carriers', ARRAY(
                          SELECT facts || jsonb_build_object(
                              'fate', CASE WHEN fate = 'pending' AND NOT entry.position <@ carrier.held THEN 'returned' ELSE fate END)
                          FROM carrier WHERE carrier.batch_id = entry.batch_id AND entry.position <@ positions ORDER BY created_at))
                      ORDER BY entry.batch_id), '[]') AS "entries!"
           FROM entry JOIN row_batches AS batch ON batch.id = entry.batch_id
           LEFT JOIN decision AS skip ON skip.id = entry.batch_id
           LEFT JOIN decision AS release ON release.id = entry.released_by"#,
        keys
    );
    serde_json::from_value(run_by_index!(pool, ACT, query.fetch_one)?)
        .map_err(|error| StoreError::unreadable(ACT, error))
}
