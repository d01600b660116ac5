//! Records whether the queries of a destination's active version can run.

use uuid::Uuid;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;
use crate::database::storable;

/// Why a destination's queries did not pass their check.
#[derive(Debug, Clone)]
pub struct QueryCheckError {
    pub why: String,
    /// False if a database could not be asked, so that the queries may be right.
    pub is_certain: bool,
}

/// The active version of an enabled destination whose queries have not passed their check yet.
#[derive(Debug)]
pub struct OpenCheck {
    pub destination: Uuid,
    pub digest: String,
    pub has_failed: bool,
}

/// Returns the checks that are still to be made. Those that were never tried come first.
pub async fn open(pool: &Pool) -> Result<Vec<OpenCheck>, StoreError> {
    let query = sqlx::query_as!(
        OpenCheck,
        r#"-- store::open_query_checks
           SELECT id AS "destination!", digest AS "digest!", error IS NOT NULL AS "has_failed!"
           FROM destination_versions LEFT JOIN query_checks USING (destination_id, digest) JOIN destinations ON id = destination_id
           WHERE active_since IS NOT NULL AND enabled AND (is_certain IS NULL OR error IS NOT NULL)
           ORDER BY 3, active_since DESC"#
    );
    run!(pool, "open_query_checks", query.fetch_all)
}

/// Records the result for the version with this digest. Once a version has passed, later errors are reported only by
/// the jobs that run into them.
pub async fn note(
    pool: &Pool,
    destination: Uuid,
    digest: &str,
    error: Option<&QueryCheckError>,
) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::note_query_check
         SELECT FROM note_query_check($1, $2, $3, $4)",
        destination,
        digest,
        error.map(|error| storable::text(&error.why)),
        error.is_none_or(|error| error.is_certain)
    );
    run!(pool, "note_query_check", query.execute).map(drop)
}
