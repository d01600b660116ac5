//! Builds everything that one job sends: a single file, or the files of a set.

use std::sync::Arc;

use tokio_util::sync::CancellationToken;
use waybill_rules::job::facts::Sha256;
use waybill_rules::job::model::ClaimedJob;
use waybill_spool::{Spool, SpoolFile};

use crate::bundle::Bundle;
use crate::destination::Destination;
use crate::destination::sealing::content_bytes;
use crate::sandbox::call_error::CallError;
use crate::sandbox::worlds::RedactionSet;

/// What a job has built.
#[derive(Debug, Clone)]
pub struct BuiltDelivery {
    /// The files in the order in which they leave. There is at least one.
    pub files: Vec<OutgoingFile>,
    /// The values that the builders received, to be redacted from the destination plugin's texts.
    pub handed: Arc<RedactionSet>,
    /// A digest of what the builders were given: the rows in any order, and the uploaded file. It is `None` if it was
    /// not asked for, or if they were given nothing.
    pub given: Option<Sha256>,
}

/// One built file.
#[derive(Debug, Clone)]
pub struct OutgoingFile {
    /// The final name. Only a member is named while it is built.
    pub name: Option<String>,
    /// The member's name as `partner.toml` writes it.
    pub member: Option<String>,
    /// The number of this part of a member that is split, from 1.
    pub part: Option<u32>,
    /// The bytes that leave.
    pub file: SpoolFile,
    /// The content before the host compressed, signed or encrypted it.
    pub content: SpoolFile,
    /// The size of the content, in which an empty gzip file counts as 0.
    pub content_bytes: u64,
    pub is_encrypted: bool,
    /// `None` for a finished file, and for a list of the other files.
    pub rows: Option<u64>,
}

/// Builds the job's files from one snapshot. `wants_digest` asks for [`BuiltDelivery::given`].
pub async fn build_delivery(
    bundle: &Bundle,
    destination: &Destination,
    job: &ClaimedJob,
    spool: &Spool,
    wants_digest: bool,
    stop: &CancellationToken,
) -> Result<BuiltDelivery, CallError> {
    let draft =
        spool.create(bundle.manifest.limits.output_bytes()).map_err(|error| CallError::host(error.to_string()))?;
    let (built, content) = bundle.build_sealed(destination, job, draft, stop).await?;
    let file = OutgoingFile {
        name: None,
        member: None,
        part: None,
        content_bytes: content_bytes(&content).await?,
        is_encrypted: destination.encrypts(),
        rows: (!destination.sends_unchanged()).then_some(built.rows),
        file: built.file,
        content,
    };
    let given = destination.inputs.file.as_ref().map(SpoolFile::sha256).filter(|_| wants_digest);
    Ok(BuiltDelivery { files: vec![file], handed: built.handed, given })
}
