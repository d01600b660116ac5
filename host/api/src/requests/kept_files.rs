//! Listing, reading and removing kept files.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use waybill_operations::jobs::kept;
use waybill_operations::{JobRef, OperationError};
use waybill_rules::access::AccessRole;
use waybill_rules::job::status::Role;

use super::fields::{Done, Words};
use crate::operation::{Context, Operation, Result};
use crate::route::Route;

/// List a job's stored file, or all files of its set, without their content.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListKeptFiles {
    /// The job's delivery key, id or id prefix.
    pub job: String,
}

impl Operation for ListKeptFiles {
    type Answer = kept::KeptFiles;
    const ROUTE: Route = Route::get("job.files", "/jobs/{job}/files");

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        Box::pin(kept::list(&context.pool, context.job(&self.job).await?)).await
    }
}

/// Show the first lines of a job's stored file or set, and for an approver its total and its rows.
///
/// Each request is recorded in the audit log. For an encrypted file, the clear text is shown if that is kept. 409 says
/// why there is no file.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PreviewKeptFile {
    /// The job's delivery key, id or id prefix.
    pub job: String,
    /// The name of one file of a set.
    pub file: Option<String>,
    /// How many, from 1 to 100; 10 by default.
    #[schemars(range(min = 1, max = 100))]
    pub lines: Option<u8>,
    /// The maximum number of rows per query; 20 by default. The first 5,000 are kept.
    pub rows: Option<u16>,
    /// Such as `windows-1250`. By default it is the bundle's `encoding`, or UTF-8.
    pub encoding: Option<String>,
}

impl Operation for PreviewKeptFile {
    type Answer = kept::Previews;
    const ROUTE: Route = Route {
        role: AccessRole::Downloader,
        login: Role::Api,
        confidential: true,
        audited: true,
        ..Route::get("job.preview", "/jobs/{job}/preview")
    };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let lines @ 1..=100 = self.lines.unwrap_or(10) else {
            return Err(OperationError::invalid("lines must be from 1 to 100"));
        };
        let rows = self.rows.unwrap_or(20).into();
        let request = kept::PreviewRequest { file: self.file, lines: lines.into(), rows, encoding: self.encoding };
        Box::pin(kept::preview(&context.pool, &context.uploads, context.job(&self.job).await?, request)).await
    }
}

/// Download a job's stored file, byte for byte as it is sent.
///
/// Each request is recorded in the audit log. The header `Repr-Digest` has the SHA-256. If the stored content is
/// damaged, the response ends before its `Content-Length`. 409 says why there is no file.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DownloadKeptFile {
    /// The job's delivery key, id or id prefix.
    pub job: String,
    /// The name of one file. Required for a set.
    pub file: Option<String>,
    /// For an encrypted file, return the content before compression and encryption. Requires `keep_clear_text`.
    #[serde(default)]
    pub clear_text: bool,
}

impl Operation for DownloadKeptFile {
    type Answer = ();
    const ROUTE: Route =
        Route { name: "job.download", path: "/jobs/{job}/download", gives_file: true, ..PreviewKeptFile::ROUTE };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let job = context.job(&self.job).await?;
        let download = kept::download(&context.pool, &context.uploads, job, self.file.as_deref(), self.clear_text);
        let download = Box::pin(download).await?;
        *context.download.lock().await = Some(download);
        Ok(())
    }
}

/// Remove a delivery's stored files before they expire.
///
/// This covers all files of a set, their unencrypted copies, the uploaded file, and resends of the same content. The
/// request is refused while one of those deliveries may still need the file.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RemoveKeptFile {
    /// The job's delivery key, id or id prefix.
    pub job: String,
    pub reason: Words,
}

impl Operation for RemoveKeptFile {
    type Answer = Done<JobRef>;
    const ROUTE: Route = Route::post("job.remove_file", "/jobs/{job}/file-removals", AccessRole::Operator);

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let job = context.job(&self.job).await?;
        Ok(Done::new("Removed", kept::remove(&context.pool, job).await?, job))
    }
}
