//! The guard against a new ledger that would send rows which the partner has from another tool or installation.

use uuid::Uuid;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

/// True if the destination has never sent a file, and nobody has skipped rows for it or confirmed its ledger.
pub async fn has_new_ledger(pool: &Pool, destination: Uuid) -> Result<bool, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::has_new_ledger
           SELECT has_new_ledger($1) AS "answer!""#,
        destination
    );
    run!(pool, "has_new_ledger", query.fetch_one)
}

/// Reports the data files that were found on the partner's server. If the ledger is new and this installation did not
/// send one of them, jobs wait for a person from now on, and the result is true.
pub async fn note_earlier_files(
    pool: &Pool,
    destination: Uuid,
    directory: &str,
    names: &[String],
) -> Result<bool, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::note_earlier_files
           SELECT note_earlier_files($1, $2, $3) AS "answer!""#,
        destination,
        directory,
        names
    );
    run!(pool, "note_earlier_files", query.fetch_one)
}

/// Makes jobs wait because a batch that only counts has found rows. `rows` is `None` if it has not read them all.
pub async fn note_first_rows(pool: &Pool, batch: i64, rows: Option<u32>) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::note_first_rows
         SELECT FROM note_first_rows($1, $2)",
        batch,
        rows.map(i64::from)
    );
    run!(pool, "note_first_rows", query.execute).map(drop)
}
