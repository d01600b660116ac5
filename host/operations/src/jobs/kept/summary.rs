//! The summary of a kept file, for people and scripts.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use uuid::Uuid;
use waybill_rules::job::model::Job;
use waybill_rules::keeping::KeptFile;
use waybill_rules::policy::Conditions;
use waybill_store::Timestamp;

use crate::text::words::{self, counted};

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct KeptFileSummary {
    /// The job that sends it.
    pub job: Uuid,
    /// The state of that job, such as `Completed` or `Failed/NotDelivered`.
    pub state: String,
    /// The name under which it is sent.
    pub name: String,
    /// Null for a finished file, and for a list of the files of a set.
    pub rows: Option<u64>,
    pub bytes: u64,
    pub sha256: String,
    /// The host has encrypted it.
    pub is_encrypted: bool,
    /// Its content before that. It is kept only under `keep_clear_text`.
    pub clear_text: Option<ClearText>,
    /// The rows from which it, or its whole set, was built are kept too. A preview shows them.
    #[serde(default)]
    pub has_rows: bool,
    pub built_at: Timestamp,
    /// When the period of `keep_files` ends. If this is null, it is kept only while its delivery needs it.
    pub kept_until: Option<Timestamp>,
    /// Since when its content is gone.
    pub removed_at: Option<Timestamp>,
    /// It is not approved, and cannot be sent until it is.
    pub awaits_approval: bool,
    /// Why it needs an approval, if it is small or has the content of another delivery.
    pub waits_because: Option<String>,
    pub approved_by: Option<String>,
    /// The author of the job who had issued the approver's token, if one had. That author could have approved alone.
    pub token_issued_by: Option<String>,
    pub approved_at: Option<Timestamp>,
}

/// The content of an encrypted file, before the host compressed and encrypted it.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct ClearText {
    /// The file's name without the endings of compression and encryption.
    pub name: String,
    pub bytes: u64,
    pub sha256: String,
}

impl KeptFileSummary {
    /// The job's kept file, or all files of its set if it is the set's own job.
    pub(in crate::jobs) fn all_of(job: &Job, conditions: &Conditions) -> Vec<Self> {
        files_of(job, conditions)
            .into_iter()
            .map(|(id, state, kept)| Self::of(id, state, kept, conditions.now))
            .collect()
    }

    fn of(job: Uuid, state: String, kept: &KeptFile, now: OffsetDateTime) -> Self {
        Self {
            job,
            state,
            name: kept.name.clone(),
            rows: kept.rows,
            bytes: kept.content.bytes,
            sha256: kept.content.sha256.into(),
            is_encrypted: kept.is_encrypted,
            clear_text: kept.clear_text.as_ref().filter(|clear| !clear.removed).map(|clear| ClearText {
                name: name_of_clear_text(&kept.name),
                bytes: clear.bytes,
                sha256: clear.sha256.into(),
            }),
            has_rows: kept.row_tables.as_ref().is_some_and(|tables| !tables.removed),
            built_at: kept.built_at.into(),
            kept_until: kept.kept_until.filter(|until| *until > now && !kept.content.removed).map(Timestamp),
            removed_at: kept.content.removed_at.map(Timestamp),
            awaits_approval: kept.awaits_approval,
            waits_because: kept.waits_because.clone(),
            approved_by: kept.approved_by.clone(),
            token_issued_by: kept.token_issued_by.clone(),
            approved_at: kept.approved_at.map(Timestamp),
        }
    }

    /// Who has approved it, and whether an author of the job had issued their token.
    pub fn approver(&self) -> Option<String> {
        let mark = self.token_issued_by.as_ref().map(|author| format!(", with a token from the job's author {author}"));
        Some(self.approved_by.clone()? + &mark.unwrap_or_default())
    }

    /// For example `2 rows, 28 bytes, encrypted`.
    pub fn size(&self) -> String {
        let encrypted = self.is_encrypted.then(|| {
            if self.clear_text.is_some() { "encrypted, with an unencrypted copy" } else { "encrypted" }.to_owned()
        });
        let parts = [self.rows.map(|rows| counted(rows, "row")), Some(counted(self.bytes, "byte")), encrypted];
        parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
    }

    /// For example `kept until 2026-12-01 06:00:00Z`.
    pub fn keeping(&self) -> String {
        match (self.removed_at, self.kept_until) {
            (Some(at), _) => format!("removed at {at}"),
            (None, Some(until)) => format!("kept until {until}"),
            (None, None) if self.state == "Completed" => "kept until its delivery is settled".to_owned(),
            (None, None) => "kept while its delivery needs it".to_owned(),
        }
    }
}

/// Each kept file of a job, with the id and the state of the job that sends it.
pub(super) fn files_of<'a>(job: &Job, conditions: &'a Conditions) -> Vec<(Uuid, String, &'a KeptFile)> {
    match conditions.set.as_ref().filter(|set| !set.is_member()) {
        Some(set) => set
            .files
            .iter()
            .map(|file| (file.job, words::state(file.status, file.failure_reason), &file.kept))
            .collect(),
        None => {
            conditions.kept.iter().map(|kept| (job.id, words::state(job.status, job.failure_reason), kept)).collect()
        }
    }
}

pub(super) fn name_of_clear_text(name: &str) -> String {
    let endings = [".pgp", ".gpg", ".asc", ".gz", ".zip"];
    endings.iter().fold(name, |name, ending| name.strip_suffix(ending).unwrap_or(name)).to_owned()
}
