//! What an attempt records about the files that it has built.

use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_rules::ids::{AttemptId, DestinationId, JobId};
use waybill_rules::job::facts::Sha256;
use waybill_rules::keeping::{ApprovalCause, KeepingRules};

use super::outcome::outcome;
use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

/// A built file whose content is durable. The fields are columns of `kept_files`.
#[derive(Debug, Clone, Serialize)]
pub struct StoredFile {
    pub upload_id: Uuid,
    pub clear_upload_id: Option<Uuid>,
    pub rows_upload_id: Option<Uuid>,
    pub name: String,
    pub member: Option<String>,
    pub part: Option<u32>,
    pub row_count: Option<u64>,
    pub is_encrypted: bool,
    pub approval_causes: Vec<ApprovalCause>,
}

/// The files of one attempt, in the order in which they are sent.
#[derive(Debug, Clone)]
pub struct Keeping {
    pub job: Uuid,
    pub attempt: Uuid,
    pub files: Vec<StoredFile>,
    pub rules: KeepingRules,
    /// Why a person must approve them, apart from `approval = true`.
    pub waits_because: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub enum KeptOutcome {
    /// The attempt may go on to send its file.
    Leaves,
    /// The job must return to the queue, to wait for an approval or for the members of its set.
    Waits,
    StopRecorded,
    NotOwner,
}

/// Records the stored files as their job's kept files, and creates the members of a set. It is safe to repeat.
pub async fn keep(pool: &Pool, keeping: &Keeping) -> Result<KeptOutcome, StoreError> {
    let files = serde_json::to_value(&keeping.files).map_err(|error| StoreError::unreadable("keep_files", error))?;
    let query = sqlx::query_scalar!(
        r#"-- store::keep_files
           SELECT keep_files($1, $2, $3, $4::bigint * interval '1 second', $5, $6) AS "outcome!""#,
        keeping.job,
        keeping.attempt,
        files,
        keeping.rules.keep_seconds.unwrap_or(0).cast_signed(),
        keeping.rules.approval,
        keeping.waits_because
    );
    outcome("keep_files", run!(pool, "keep_files", query.fetch_one)?)
}

/// Makes the kept file of a queued job wait for a new approval, for this reason. Returns false if the file must not be
/// kept back, because a part of its set has been sent.
pub async fn require_new_approval(pool: &Pool, JobId(job): JobId, why: &str) -> Result<bool, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::require_new_approval
           SELECT require_new_approval($1, $2) AS "waits!""#,
        job,
        why
    );
    run!(pool, "require_new_approval", query.fetch_one)
}

/// An earlier delivery whose builder was given the same content.
#[derive(Debug)]
pub struct EarlierContent {
    pub job: Uuid,
    pub delivery_key: String,
}

/// Records the digest of what a job's builder was given, and finds an earlier delivery with the same.
pub async fn note_content(
    pool: &Pool,
    JobId(job): JobId,
    AttemptId(attempt): AttemptId,
    digest: Sha256,
) -> Result<Option<EarlierContent>, StoreError> {
    let query = sqlx::query_as!(
        EarlierContent,
        r#"-- store::note_content
           SELECT earlier_job AS "job!", earlier_key AS "delivery_key!" FROM note_content($1, $2, $3)"#,
        job,
        attempt,
        &digest.0
    );
    run!(pool, "note_content", query.fetch_optional)
}

#[derive(Debug, Clone)]
pub struct FileOfLastSet {
    pub name: String,
    pub member: String,
    pub delivery_key: String,
}

/// Lists the files of the set that a destination has sent last, wholly or in part, apart from this job's own delivery.
pub async fn files_of_last_set(
    pool: &Pool,
    DestinationId(destination): DestinationId,
    JobId(job): JobId,
) -> Result<Vec<FileOfLastSet>, StoreError> {
    let query = sqlx::query_as!(
        FileOfLastSet,
        r#"-- store::files_of_last_set
           SELECT kept.name, kept.member AS "member!", last.delivery_key
           FROM (SELECT coalesce(replaces_job_id, id) AS id, delivery_key FROM export_jobs AS one
                 WHERE destination_id = $1 AND member_of IS NULL
                   AND delivery_key <> (SELECT main_delivery_key(own) FROM export_jobs AS own WHERE id = $2)
                   AND (delivery_authorized_at IS NOT NULL OR set_has_begun(coalesce(replaces_job_id, id)))
                   AND (resends IS NULL OR set_of(one) IS NOT NULL)
                   AND (SELECT member FROM kept_files WHERE job_id = one.id) IS NOT NULL
                 ORDER BY created_at DESC, one.id DESC LIMIT 1) AS last
           CROSS JOIN jobs_of_set(last.id) AS file
           JOIN kept_files AS kept ON kept.job_id = (file.job).id AND kept.member IS NOT NULL"#,
        destination,
        job
    );
    run!(pool, "files_of_last_set", query.fetch_all)
}
