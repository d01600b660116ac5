//! Builds and names a file exactly as an attempt does, for a job that does not exist.

use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;
use waybill_rules::job::model::ClaimedJob;
use waybill_spool::{Draft, SpoolFile};

use crate::bundle::Bundle;
use crate::destination::Destination;
use crate::sandbox::call_error::CallError;

pub struct PreviewedFile {
    pub name: String,
    pub rows: u64,
    /// The size of the file as it would be sent.
    pub bytes: u64,
    /// The file before the host compresses, signs or encrypts it.
    pub content: SpoolFile,
}

/// No plugin that runs here can reach the partner's server.
pub fn build_preview<'a>(
    bundle: &'a Bundle,
    destination: &'a Destination,
    job: &'a ClaimedJob,
    output: Draft,
) -> BoxFuture<'a, Result<PreviewedFile, CallError>> {
    Box::pin(async move {
        let stop = CancellationToken::new();
        // Encryption runs on its own thread, which must end too if the caller stops waiting.
        let _stop_on_drop = stop.clone().drop_guard();
        let name = bundle.final_name(destination, job, &stop).await?;
        let (built, content) = bundle.build_sealed(destination, job, output, &stop).await?;
        Ok(PreviewedFile { name, rows: built.rows, bytes: built.file.bytes(), content })
    })
}
