//! Detects a restore by means of the witness, which is a host's latest publish fence, kept in a small file beside its
//! journal. A database that does not have this fence has lost commits.
//!
//! Each new connection checks the witness against the database before any other statement, so a restore is noticed even
//! while the host is running. The file is written before the publish is sent. It is not flushed, so after a power cut
//! it may contain an older fence.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use sqlx::PgExecutor;
use time::OffsetDateTime;
use uuid::Uuid;

use super::journal::Journal;

#[derive(Debug, Clone)]
pub(crate) struct Witness {
    file: PathBuf,
    pub journal: Arc<Journal>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct CommittedFence {
    pub job: Uuid,
    pub attempt: Uuid,
    #[serde(with = "time::serde::rfc3339")]
    pub at: OffsetDateTime,
}

impl Witness {
    /// `installation` is an id that survives every restore. It is part of the file names, so that the witness of one
    /// installation is never checked against the database of another.
    pub fn new(directory: &Path, installation: i64) -> Self {
        Self {
            file: directory.join(format!("witness-{installation}.json")),
            journal: Journal::new(directory.join(format!("journal-{installation}"))),
        }
    }

    /// Stores a fence that has just been committed. A failure is only logged.
    pub fn remember(&self, fence: &CommittedFence) {
        let write = || -> io::Result<()> {
            // The line has a fixed length and overwrites the last one in place. The file is thus never empty, and the
            // write succeeds even on a full disk.
            let line = format!("{:<255}\n", serde_json::to_string(fence)?);
            std::fs::File::options()
                .write(true)
                .create(true)
                .truncate(false)
                .open(&self.file)?
                .write_all(line.as_bytes())
        };
        if let Err(error) = write() {
            tracing::error!(file = %self.file.display(), %error, "the file that detects database restores cannot be written; a restore may go unnoticed");
        }
    }

    pub fn read(&self) -> Option<CommittedFence> {
        match std::fs::read(&self.file).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)) {
            Ok(fence) => Some(fence),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => {
                tracing::warn!(file = %self.file.display(), %error, "the file that detects database restores cannot be read; a restore may go unnoticed");
                None
            }
        }
    }

    /// Checks that the database has the stored fence. If it does not, the database enters recovery mode.
    pub async fn present(&self, connection: impl PgExecutor<'_>) -> Result<(), sqlx::Error> {
        let Some(fence) = self.read() else { return Ok(()) };
        let is_lost = sqlx::query_scalar!(
            r#"-- store::present_witness
               SELECT present_witness($1, $2, $3) AS "forgotten!""#,
            fence.job,
            fence.attempt,
            fence.at
        );
        if is_lost.fetch_one(connection).await? {
            tracing::error!(job = %fence.job, "a delivery by this host is missing from the database; recovery mode blocks all jobs (waybill \
                 database recover)");
        }
        Ok(())
    }
}
