//! Approves a kept file, so that it can be sent.

use serde::Deserialize;
use uuid::Uuid;
use waybill_rules::ids::JobId;
use waybill_rules::job::facts::Sha256;

use super::outcome::outcome;
use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

/// The result of an approval. Only `Approved` has changed anything.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub enum Approval {
    Approved,
    /// The job has no kept file that awaits approval. A member of a set is approved through the set's own job.
    NotWaiting,
    /// A second person is needed, and nothing proves the caller's name.
    NotIdentified,
    /// The caller has created or edited a job of this delivery.
    SamePerson,
    /// Someone who created or edited the job has issued the caller's token, which the destination does not allow.
    TokenFromAuthor,
    /// A second person must name the checksum.
    ChecksumMissing,
    /// The file that waits has another checksum than the one that was named.
    OtherChecksum,
}

/// Approves a job's kept file, or all files of its set. `is_identified` says that a token or a sign-in proves the name.
pub async fn approve(
    pool: &Pool,
    JobId(job): JobId,
    by: &str,
    is_identified: bool,
    checksum: Option<Sha256>,
    token: Option<Uuid>,
) -> Result<Approval, StoreError> {
    let checksum = checksum.map(|checksum| checksum.0.to_vec());
    let query = sqlx::query_scalar!(
        r#"-- store::approve_kept_file
           SELECT approve_with_token($1, $2, $3, $4, $5) AS "outcome!""#,
        job,
        by,
        is_identified,
        checksum,
        token
    );
    outcome("approve_kept_file", run!(pool, "approve_kept_file", query.fetch_one)?)
}
