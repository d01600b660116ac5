//! Kept files: the rules under which a built file is stored, and what is recorded about such a file.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use uuid::Uuid;

use crate::job::facts::Sha256;
use crate::job::status::Status;

/// The longest time for which `keep_files` may keep a file.
const LONGEST: Duration = Duration::from_hours(24 * 3660);

/// What `[destination.rules]` says about keeping and approving files.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[expect(clippy::struct_excessive_bools, reason = "each is one setting")]
pub struct KeepingRules {
    /// How long a file is kept after it was sent. Without this, a file is stored only while its delivery needs it.
    pub keep_seconds: Option<u64>,
    /// The content of an encrypted file is kept too.
    pub keep_clear_text: bool,
    /// A second person must approve each file.
    pub approval: bool,
    /// The approver's token must not have been issued by an author of the job.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub independent_approver: bool,
    /// A file with the content of an earlier delivery waits for an approval.
    pub same_content_waits: bool,
}

impl KeepingRules {
    /// Reads the value of `keep_files`.
    pub fn seconds_of(text: &str) -> Result<u64, String> {
        let keep = humantime::parse_duration(text.trim())
            .ok()
            .filter(|keep| (1..=LONGEST.as_secs()).contains(&keep.as_secs()));
        keep.map(|keep| keep.as_secs()).ok_or_else(|| {
            format!("`keep_files` must be a duration of up to ten years, such as \"30d\", and {text:?} is not; to keep no files, leave it out")
        })
    }

    /// Combines the active rules with those of a host's own bundle, which may be another version. Whatever either asks
    /// for is done, except that clear text is kept only if both say so.
    #[must_use]
    pub fn with(self, other: Self) -> Self {
        Self {
            keep_seconds: self.keep_seconds.max(other.keep_seconds),
            keep_clear_text: self.keep_clear_text && other.keep_clear_text,
            approval: self.approval || other.approval,
            independent_approver: self.independent_approver || other.independent_approver,
            same_content_waits: self.same_content_waits || other.same_content_waits,
        }
    }

    /// True if every built file is stored.
    pub const fn stores_every_file(self) -> bool {
        self.keep_seconds.is_some() || self.approval
    }
}

/// Stored content: a file that came with a job, or one that a job has built.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Upload {
    pub id: Uuid,
    pub in_bucket: bool,
    pub chunks: i32,
    pub bytes: u64,
    pub sha256: Sha256,
    pub removed: bool,
    #[serde(default, with = "time::serde::rfc3339::option")]
    pub removed_at: Option<OffsetDateTime>,
    /// The name that an uploaded file had at its sender.
    pub name: Option<String>,
}

/// The file that a job has built or sends again.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "each is one recorded fact")]
pub struct KeptFile {
    /// The final name.
    pub name: String,
    /// In a set: the name as `partner.toml` writes it.
    pub member: Option<String>,
    /// `None` for a finished file, and for a list of the files of a set.
    pub rows: Option<u64>,
    pub serial: Option<i64>,
    /// The bytes as they are sent.
    pub content: Upload,
    /// The content before the host encrypted it. It is kept only under `keep_clear_text`.
    pub clear_text: Option<Upload>,
    /// The [`RowTable`]s of the file, or of its whole set, as JSON. They are kept only for an approver.
    pub row_tables: Option<Upload>,
    pub is_encrypted: bool,
    /// The job sends exactly this file. Otherwise each of its attempts builds a new one.
    pub is_fixed: bool,
    #[serde(with = "time::serde::rfc3339")]
    pub built_at: OffsetDateTime,
    /// When the period of `keep_files` ends. It is `None` until the file has been sent.
    #[serde(default, with = "time::serde::rfc3339::option")]
    pub kept_until: Option<OffsetDateTime>,
    /// The file must not be sent before a person approves it. This stays true if its job ends without an approval.
    pub awaits_approval: bool,
    pub needs_second_person: bool,
    /// Sentences that say why it waits: the file is small, has the content of another delivery, follows one that was
    /// refused, or was built under a revoked signer's bundle.
    pub waits_because: Option<String>,
    #[serde(default)]
    pub approval_causes: Vec<ApprovalCause>,
    pub approved_by: Option<String>,
    /// The author of the job who had issued the approver's token, if one had.
    pub token_issued_by: Option<String>,
    #[serde(default, with = "time::serde::rfc3339::option")]
    pub approved_at: Option<OffsetDateTime>,
}

/// The warnings about a waiting file on which a decision depends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ApprovalCause {
    /// An earlier delivery had the same content.
    SameContent,
    /// The destination's signed settings have changed since the build.
    EarlierSettings,
    /// The key of a signer of its bundle has been revoked since the build.
    UntrustedBundle,
}

impl KeptFile {
    pub fn waits_for(&self, cause: ApprovalCause) -> bool {
        self.approval_causes.contains(&cause)
    }

    /// Says why the file waits, and for whom.
    pub fn approval_sentence(&self) -> String {
        self.waits_because.as_ref().map_or_default(|why| format!("{why} ")) + &self.awaited_approver()
    }

    /// Says for whom the file waits.
    pub fn awaited_approver(&self) -> String {
        let who = if self.needs_second_person { "a second person" } else { "a person" };
        format!("The file is waiting for {who} to approve it.")
    }
}

/// The first rows that a builder got from one query.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RowTable {
    pub query: String,
    pub columns: Vec<String>,
    /// A null is an empty text. A long value is cut, and ends with `…`.
    pub rows: Vec<Vec<String>>,
    /// How many rows the builder got, which may be more than are listed.
    pub total: u64,
}

/// A value as a table of rows has it.
pub fn shown_value(value: &str) -> String {
    const LONGEST: usize = 200;
    value.chars().take(LONGEST).chain(value.chars().nth(LONGEST).map(|_| '…')).collect()
}

/// The delivery whose file a resend sends once more.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct FirstDelivery {
    pub job: Uuid,
    pub delivery_key: String,
    /// Why it is sent again.
    pub reason: String,
}

/// A later delivery of the same file.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Resend {
    pub job: Uuid,
    pub delivery_key: String,
    pub status: Status,
    pub by: String,
}
