//! Tracks the files that a destination expects at certain times (`[destination.expected]`), and matches jobs to them.
//!
//! The database stores only the next expected file of each destination. When its due time has passed, the caller
//! computes the following one and stores it with [`advance`].

use sqlx::types::Json;
use time::OffsetDateTime;
use uuid::Uuid;
use waybill_rules::expected::{ExpectedFile, ExpectedFiles};

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

/// A destination whose expected file has become due, or whose first due time has not been computed yet.
#[derive(Debug)]
pub struct Passed {
    pub destination: Uuid,
    pub definition: Json<ExpectedFiles>,
    pub since: OffsetDateTime,
    pub due_at: Option<OffsetDateTime>,
}

/// Lists the destinations that must move on to their next expected file. In recovery mode it lists none, because the
/// job for an expected file may have been lost in the restore.
pub async fn passed(pool: &Pool) -> Result<Vec<Passed>, StoreError> {
    let query = sqlx::query_as!(
        Passed,
        r#"-- store::passed_expected_files
           SELECT destination_id AS destination, definition AS "definition: _", since, due_at FROM expected_files
           WHERE coalesce(due_at <= statement_timestamp(), true) AND NOT installation_in_recovery_mode()"#
    );
    run!(pool, "passed_expected_files", query.fetch_all)
}

/// Stores the next expected file, and opens a problem if the one that was due has no job. Does nothing if another host
/// has already done so.
pub async fn advance(pool: &Pool, passed: &Passed, next: ExpectedFile) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::advance_expected_file
         SELECT FROM advance_expected_file($1, $2, $3, $4, $5)",
        passed.destination,
        &passed.definition as _,
        passed.due_at,
        next.due_at,
        next.counts_from
    );
    run!(pool, "advance_expected_file", query.execute).map(drop)
}

/// Gives the job of each expected file its deadline.
pub async fn match_jobs(pool: &Pool) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::match_expected_files
         SELECT FROM match_expected_files()"
    );
    run!(pool, "match_expected_files", query.execute).map(drop)
}

/// Reads when a destination expects files. `None` if it expects none.
pub async fn of_destination(pool: &Pool, destination: Uuid) -> Result<Option<ExpectedFiles>, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::expected_files_of
           SELECT definition AS "definition: Json<ExpectedFiles>" FROM expected_files WHERE destination_id = $1"#,
        destination
    );
    Ok(run!(pool, "expected_files_of", query.fetch_optional)?.map(|definition| definition.0))
}
