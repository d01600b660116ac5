//! Reads the facts that show whether a destination needs attention although no file has failed.
//!
//! A condition is something that should be true of a healthy destination, for example that its owed rows are sent soon.
//! `waybill_rules::status` decides from these facts whether one is violated.

use std::collections::BTreeMap;

use serde::Deserialize;
use sqlx::types::Json;
use uuid::Uuid;
use waybill_rules::expected::ExpectedFiles;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;
use crate::database::timestamp::Timestamp;

/// The stored part of [`waybill_rules::status::DestinationFacts`], which describes the fields that the two share.
#[derive(Debug, Deserialize)]
pub struct StoredFacts {
    pub id: Uuid,
    pub name: String,
    pub tenant: Uuid,
    pub now: Timestamp,
    pub is_enabled: bool,
    pub is_retired: bool,
    pub job_due_since: Option<Timestamp>,
    pub expected: Option<ExpectedFiles>,
    pub owed: Vec<WaitingRows>,
    pub skipped_since: Option<Timestamp>,
    pub balance: Option<LastBalance>,
    /// The digest of its active queries.
    pub query_digest: Option<String>,
    pub lost_jobs: Vec<String>,
    pub unclear_answers: Vec<String>,
    pub unanswered: Vec<String>,
}

/// The owed rows of one query and scope that the next file should take. See the SQL function `rows_awaiting_file`.
#[derive(Debug, Deserialize)]
pub struct WaitingRows {
    pub query: String,
    pub scope: BTreeMap<String, String>,
    pub since: Timestamp,
    pub skipped_since: Option<Timestamp>,
    pub is_found_by_balance: bool,
    pub has_job: bool,
    pub backlogs: Vec<u32>,
}

#[derive(Debug, Deserialize)]
pub struct LastBalance {
    pub why_incomplete: Option<String>,
    pub why_not_full: Option<String>,
    pub rows_changed_at: Option<Timestamp>,
    /// The next balance can start: a worker is running, and neither recovery mode nor a question about the ledger
    /// prevents it.
    pub can_start: bool,
    pub awaited_since: Timestamp,
}

/// Lists the destinations at which a condition can be violated. A filter that is `None` allows all.
pub async fn destinations_to_check(
    pool: &Pool,
    tenants: Option<&[Uuid]>,
    destinations: Option<&[Uuid]>,
) -> Result<Vec<Uuid>, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::destinations_with_conditions
           SELECT destinations_with_conditions($1, $2) AS "ids!""#,
        tenants,
        destinations
    );
    run!(pool, "destinations_with_conditions", query.fetch_one)
}

/// Reads the facts about each destination. A filter that is `None` allows all.
pub async fn read(
    pool: &Pool,
    tenants: Option<&[Uuid]>,
    destinations: Option<&[Uuid]>,
) -> Result<Vec<StoredFacts>, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::condition_facts
           SELECT condition_facts($1, $2) AS "facts!: Json<StoredFacts>""#,
        tenants,
        destinations
    );
    Ok(run!(pool, "condition_facts", query.fetch_all)?.into_iter().map(|facts| facts.0).collect())
}

/// Does one step of marking the files whose answers are overdue. Returns false if there was nothing to do.
pub async fn mark_overdue_answers(pool: &Pool) -> Result<bool, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::mark_overdue_answers
           SELECT mark_overdue_answers() AS "has_moved!""#
    );
    run!(pool, "mark_overdue_answers", query.fetch_one)
}
