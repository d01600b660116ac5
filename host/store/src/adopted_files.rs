//! Unknown files that block a reused file name, and their adoption.
//!
//! Where each delivery has the same name, a file that Waybill did not send may occupy that name. A person can adopt it,
//! which declares that it is ours and may be replaced.

use time::OffsetDateTime;
use uuid::Uuid;
use waybill_rules::job::names::fold_name;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

/// The file that made a job fail as `FinalNameOccupied`, as its worker saw it.
#[derive(Debug, Clone)]
pub struct BlockingFile {
    pub job: Uuid,
    pub name: String,
    pub bytes: i64,
    /// In hexadecimal. None if the worker could not read the file.
    pub sha256: Option<String>,
    pub seen_at: OffsetDateTime,
    pub adopted_by: Option<String>,
    /// This file is superseded: a later job has been delivered under the name since.
    pub overtaken: bool,
    /// The contract lets a delivery replace the last file.
    pub may_overwrite: bool,
    /// A host can tell this file from another: by its digest, or by its size where the contract says that this is enough.
    pub recognizable: bool,
}

/// Lists the files that made this job, or another job with its delivery key, fail. The newest come first.
pub async fn blocking_files(pool: &Pool, job: Uuid) -> Result<Vec<BlockingFile>, StoreError> {
    let query = sqlx::query_as!(
        BlockingFile,
        r#"-- store::blocking_files
           SELECT job.id AS job, file.name AS "name!", file.bytes AS "bytes!", encode(file.sha256, 'hex') AS sha256,
                  file.seen_at AS "seen_at!", file.adopted_by, file.overtaken AS "overtaken!",
                  contract ->> 'overwrites_last' IS NOT NULL AS "may_overwrite!",
                  file.sha256 IS NOT NULL OR contract @> '{"name_and_size_identify": true}' AS "recognizable!"
           FROM export_jobs AS asked
           JOIN export_jobs AS job USING (tenant_id, delivery_key)
           JOIN destinations ON destinations.id = job.destination_id
           CROSS JOIN LATERAL blocking_file(job) AS file
           WHERE asked.id = $1
           ORDER BY job.created_at DESC"#,
        job
    );
    run!(pool, "blocking_files", query.fetch_all)
}

/// Records the adoption. Returns false if the job no longer has a blocking file. Repeating the call does no harm.
pub async fn adopt(pool: &Pool, file: &BlockingFile, by: &str, reason: &str) -> Result<bool, StoreError> {
    let last_part = file.name.rsplit_once('/').map_or(file.name.as_str(), |(_, last)| last);
    let query = sqlx::query!(
        "-- store::adopt_file
         INSERT INTO adopted_files (destination_id, name, folded_name, bytes, sha256, seen_at, adopted_by, reason)
         SELECT job.destination_id, file.name, $2, file.bytes, file.sha256, file.seen_at, $3, $4
         FROM export_jobs AS job, blocking_file(job) AS file WHERE job.id = $1",
        file.job,
        fold_name(last_part),
        by,
        reason
    );
    Ok(run!(pool, "adopt_file", query.execute)?.rows_affected() == 1)
}
