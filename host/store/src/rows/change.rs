//! Reads what has changed about a ledger's receiver, source or key, when jobs wait for a person to decide whether the
//! ledger is still valid.

use serde::Deserialize;
use sqlx::types::Json;
use uuid::Uuid;
use waybill_rules::rows::RowsWait;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

/// The facts behind the open question about a destination's ledgers.
#[derive(Debug, Deserialize)]
pub struct LedgerChange {
    pub wait: RowsWait,
    pub query: String,
    /// The former address, source or type of the key.
    pub was: Option<String>,
    pub now: Option<String>,
    /// How many rows were skipped or written off under a former key, if any.
    pub write_offs: Option<u64>,
    /// The destination has never sent a file, and nobody has skipped rows for it.
    #[serde(default)]
    pub is_new: bool,
    /// How many rows the first build of a new ledger has found, if it has read them all.
    pub first_rows: Option<u64>,
    /// Where the periods of the jobs that wait for a new ledger begin.
    pub period_start: Option<String>,
    /// The name of the destination whose ledger could be taken over.
    pub other_destination: Option<String>,
    /// The new settings already have a ledger.
    pub was_used_before: bool,
}

pub async fn read(pool: &Pool, destination: Uuid) -> Result<Option<LedgerChange>, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::what_has_changed
           SELECT describe_ledger_question($1) AS "change: Json<LedgerChange>""#,
        destination
    );
    Ok(run!(pool, "what_has_changed", query.fetch_one)?.map(|change| change.0))
}
