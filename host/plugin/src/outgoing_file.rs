//! One built file, in the form in which it is sent.

use std::collections::BTreeMap;
use std::ops::Range;

use waybill_spool::{ScratchFile, SpoolFile};

use crate::destination::Destination;
use crate::destination::sealing::{START_BYTES, content_bytes};
use crate::row_labels::{Reference, RowLabels};
use crate::sandbox::call_error::CallError;

/// One built file.
#[derive(Debug, Clone)]
pub struct OutgoingFile {
    /// The final name. Only a member, or the archive of all members, is named while it is built.
    pub name: Option<String>,
    /// The member's name as `partner.toml` writes it.
    pub member: Option<String>,
    /// The number of this part of a member that is split, from 1.
    pub part: Option<u32>,
    pub piece: Option<Piece>,
    /// The bytes that are sent.
    pub file: SpoolFile,
    /// The content before the host compressed, signed or encrypted it. This may be the same as `file` unless somebody
    /// is going to read it.
    pub content: SpoolFile,
    /// The size of the content, in which an empty gzip file counts as 0.
    pub content_bytes: u64,
    pub is_encrypted: bool,
    /// `None` for a finished file, and for a list of the other files.
    pub rows: Option<u64>,
    /// For a file of a set: which rows of each query its builder got, counted from 0. Any other file has all rows.
    pub rows_read: Option<BTreeMap<String, Range<u64>>>,
    pub(crate) reference: Reference,
}

/// The extra facts about a file that is a piece, and therefore a separate delivery.
#[derive(Debug, Clone)]
pub struct Piece {
    pub key: String,
    pub value: Option<String>,
    pub serial: Option<i64>,
    /// How many rows its builder got, and how many fewer it has reported.
    pub rows: u64,
    pub dropped: u64,
}

impl OutgoingFile {
    /// The identifier in the file that the partner quotes in its answers, if its builder has reported one. The worker
    /// records it before the file is kept or authorized. An archive has that of its first member that has one.
    pub fn reference(&self) -> Option<&str> {
        self.reference.of_file.as_deref()
    }

    /// The labels that its builder has given to rows. An archive has those of each of its files.
    pub fn row_labels(&self) -> Vec<RowLabels> {
        let mut all = self.reference.of_rows.clone();
        for labels in all.iter_mut().filter(|labels| labels.rows_read.is_none()) {
            labels.rows_read.clone_from(&self.rows_read);
        }
        all
    }

    /// A file without a name, which was sealed as this destination says.
    pub(crate) async fn new(
        destination: &Destination,
        file: SpoolFile,
        content: SpoolFile,
        rows: Option<u64>,
    ) -> Result<Self, CallError> {
        let described = Self::without_content(destination, file, content.as_scratch(), rows).await?;
        Ok(Self { content, ..described })
    }

    /// Like [`Self::new`], for a file whose content nobody is going to read.
    pub(crate) async fn without_content(
        destination: &Destination,
        file: SpoolFile,
        content: &ScratchFile,
        rows: Option<u64>,
    ) -> Result<Self, CallError> {
        // A builder may encrypt by itself, and a finished file may come encrypted.
        let start = content.read_at(0, START_BYTES).await.map_err(|error| CallError::host(error.to_string()))?;
        Ok(Self {
            name: None,
            member: None,
            part: None,
            piece: None,
            content_bytes: content_bytes(content).await?,
            is_encrypted: destination.encrypts() || waybill_envelope::is_encrypted(&start),
            content: file.clone(),
            file,
            rows,
            rows_read: None,
            reference: Reference::default(),
        })
    }
}
