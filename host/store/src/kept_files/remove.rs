//! Removes kept files at a person's request, before their retention period ends.

use serde::Deserialize;
use uuid::Uuid;

use super::outcome::outcome;
use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

/// The result of a removal. Only `Removed` has changed anything.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub enum Removal {
    /// Nobody can read the files any more, and the next sweep erases their content.
    Removed,
    NotKept,
    /// The delivery, or a resend of it, is under way or needs a person.
    StillNeeded,
    /// Nothing is removed in recovery mode.
    Held,
}

/// Removes the kept files of a job's delivery or of its whole set, with the file that was uploaded for it.
pub async fn remove(pool: &Pool, job: Uuid) -> Result<Removal, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::remove_kept_files
           SELECT remove_kept_files($1) AS "outcome!""#,
        job
    );
    outcome("remove_kept_files", run!(pool, "remove_kept_files", query.fetch_one)?)
}
