//! A file that a transport is asked to create.

use std::ops::Range;

use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt as _};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use waybill_rules::job::facts::Sha256;
use waybill_spool::{FileHasher, SpoolFile};

use crate::error::RemoteError;

/// How many bytes are read from the spool at once.
const SPOOL_BLOCK: usize = 128 * 1024;

pub(crate) type Blocks = BoxStream<'static, Result<Bytes, RemoteError>>;

/// Its length and digest are known in advance, and it can be read more than once.
#[derive(Clone)]
pub(crate) struct NewFile {
    pub content: Content,
    pub visibility: UploadVisibility,
}

#[derive(Clone)]
pub(crate) enum Content {
    /// A scratch file or an auxiliary file.
    Small(Bytes),
    /// The file that the attempt built. Once `lost` fires, no further block is read.
    Built { file: SpoolFile, lost: CancellationToken },
}

/// When the partner gets a file that is being uploaded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum UploadVisibility {
    /// The name is there from the first request on.
    AtOnce,
    /// Only the end of the upload gives the partner the file. The upload is left unfinished after a failure, and after
    /// `not_after`.
    AtTheEnd { not_after: Option<Instant> },
}

impl UploadVisibility {
    /// True if the upload must not be ended any more.
    pub(crate) fn is_too_late(self) -> bool {
        matches!(self, Self::AtTheEnd { not_after: Some(latest) } if latest < Instant::now())
    }
}

impl NewFile {
    pub(crate) fn bytes(&self) -> u64 {
        match &self.content {
            Content::Small(content) => content.len() as u64,
            Content::Built { file, .. } => file.bytes(),
        }
    }

    pub(crate) fn sha256(&self) -> Sha256 {
        match &self.content {
            Content::Small(content) => FileHasher::digest(content),
            Content::Built { file, .. } => file.sha256(),
        }
    }

    /// The whole content, in order.
    pub(crate) fn blocks(&self) -> Blocks {
        self.blocks_in(0..self.bytes())
    }

    /// The content within a range of bytes, in order.
    pub(crate) fn blocks_in(&self, range: Range<u64>) -> Blocks {
        let end = range.end.min(self.bytes());
        let position = |offset: u64| usize::try_from(offset).unwrap_or(usize::MAX);
        let (file, lost) = match self.content.clone() {
            Content::Small(content) => {
                return stream::iter([Ok(content.slice(position(range.start.min(end))..position(end)))]).boxed();
            }
            Content::Built { file, lost } => (file, lost),
        };
        let reads = stream::iter((range.start..end).step_by(SPOOL_BLOCK)).map(move |offset| {
            let (file, lost) = (file.clone(), lost.clone());
            async move {
                if lost.is_cancelled() {
                    return Err(RemoteError::job_lost());
                }
                let block = file.read_at(offset, position(end - offset).min(SPOOL_BLOCK)).await;
                block.map_err(|error| RemoteError::NotSent { why: error.to_string() })
            }
        });
        // One block is read ahead while the last one is sent.
        reads.buffered(2).boxed()
    }
}
