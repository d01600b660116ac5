//! Builds and names a delivery's files exactly as an attempt does, for a job that does not exist.

use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;
use waybill_rules::job::model::ClaimedJob;
use waybill_spool::Spool;

use crate::bundle::Bundle;
use crate::destination::Destination;
use crate::outgoing_file::OutgoingFile;
use crate::sandbox::call_error::CallError;
use crate::set::{SetOptions, build_set};

/// Each file has its name and its content.
pub struct PreviewedFiles {
    /// The single file that is sent. It is `None` if the members of a set are sent separately.
    pub single: Option<OutgoingFile>,
    /// The files of a set, or those in its archive.
    pub members: Vec<OutgoingFile>,
}

/// No plugin that runs here can reach the partner's server.
pub fn build_preview<'a>(
    bundle: &'a Bundle,
    destination: &'a Destination,
    job: &'a ClaimedJob,
    spool: &'a Spool,
    limit_bytes: u64,
) -> BoxFuture<'a, Result<PreviewedFiles, CallError>> {
    Box::pin(async move {
        let stop = CancellationToken::new();
        // Encryption runs on its own thread, which must end too if the caller stops waiting.
        let _stop_on_drop = stop.clone().drop_guard();
        if !bundle.manifest.members().is_empty() {
            let options = SetOptions { limit_bytes, keeps_content: true };
            let set = build_set(bundle, destination, job, spool, options, &stop).await?;
            return Ok(PreviewedFiles { single: set.archive, members: set.members });
        }
        let name = Some(bundle.final_name(destination, job, &stop).await?);
        let output = spool.create(limit_bytes).map_err(|error| CallError::host(error.to_string()))?;
        let (built, content, reference) = bundle.build_sealed(destination, job, output, &stop).await?;
        let file = OutgoingFile::new(destination, built.file, content, Some(built.rows)).await?;
        Ok(PreviewedFiles { single: Some(OutgoingFile { name, reference, ..file }), members: Vec::new() })
    })
}
