//! A job as it is stored in `export_jobs`, and the part of it that a plugin sees.

use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use uuid::Uuid;

use super::facts::FileFacts;
use super::status::{FailureReason, Status};

/// One row of `export_jobs`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Job {
    pub id: Uuid,
    pub tenant: Uuid,
    pub status: Status,
    /// The version of the job's terms, such as its scope and delivery key. Every edit raises it.
    pub version: i32,
    pub destination: Uuid,
    pub delivery_key: String,
    pub scope: serde_json::Value,
    pub not_before: Option<OffsetDateTime>,
    pub created_at: OffsetDateTime,
    pub created_by: String,
    /// For a replacement, the original job.
    pub replaces: Option<Uuid>,
    pub replacement_reason: Option<String>,
    pub overwrite_agreement_ref: Option<String>,
    pub attempt: Option<Uuid>,
    pub attempt_count: i32,
    pub lease_expires_at: Option<OffsetDateTime>,
    pub stop_request: Option<Uuid>,
    /// The file that is to be delivered, as recorded at cutoff 2.
    pub expected: Option<FileFacts>,
    pub delivery_authorized_at: Option<OffsetDateTime>,
    pub publish_intended_at: Option<OffsetDateTime>,
    pub failure_reason: Option<FailureReason>,
    pub rejection: Option<serde_json::Value>,
    pub sweep_count: i32,
}

/// A claimed job, with its terms as they were when this attempt claimed it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClaimedJob {
    pub id: Uuid,
    pub tenant: Uuid,
    pub attempt: Uuid,
    pub attempt_count: i32,
    pub destination: Uuid,
    pub delivery_key: String,
    /// When the original was created.
    pub created_at: OffsetDateTime,
    pub version: i32,
    pub scope: serde_json::Value,
    pub replacement: Option<Replacement>,
}

/// What a replacement knows of its original.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Replacement {
    pub original: Uuid,
    /// True only while the row records the partner's agreement to an overwrite.
    pub overwrite_agreed: bool,
    /// What the original was to deliver, where its cutoff 2 recorded it.
    pub original_expected: Option<FileFacts>,
}

/// Digests of the code and settings that an attempt works with, recorded by its claim. If the contract has changed
/// since then, verdicts use the stricter version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digests {
    /// SHA-256 in lower-case hex of the builder component's bytes.
    pub builder: String,
    /// The digest of the destination plugin's bytes.
    pub destination: String,
    /// The digest of `partner.toml`.
    pub manifest: String,
    /// The digest of this destination's settings, names and queries. Credentials are only referenced, so their values
    /// are not in it.
    pub settings: String,
    /// The digest of the contract in canonical JSON.
    pub contract: String,
    /// The digest of what a server check depends on: the server's address and the folders of the names. It is empty in
    /// old claims.
    #[serde(default)]
    pub checked: String,
}
