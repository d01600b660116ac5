//! The labels that a builder gives to rows, which the partner quotes in its answers. They are kept in the spool until it is
//! certain which build's file is sent.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};
use waybill_source::RowLabel;
use waybill_spool::{Draft, Spool, SpoolError, SpoolFile};

use crate::sandbox::call_error::CallError;

/// The labels of one file may take this much of the spool.
const MOST_BYTES: u64 = 4 << 30;

/// What a builder has reported for the partner's answers to quote.
#[derive(Debug, Clone, Default)]
pub(crate) struct Reference {
    pub of_file: Option<String>,
    /// An archive has those of each of its files.
    pub of_rows: Vec<RowLabels>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum SpooledLabel {
    Word(String),
    Line(u64),
    Position(u64),
}

/// The labels of a builder that is still running. Each report is stored as its length and its JSON.
pub(crate) struct LabelDraft {
    draft: Draft,
    last_position: u64,
}

impl LabelDraft {
    pub fn new(spool: &Spool) -> Result<Self, SpoolError> {
        Ok(Self { draft: spool.create(MOST_BYTES)?, last_position: 0 })
    }

    pub async fn add(&mut self, query: &str, labels: &[(u64, SpooledLabel)]) -> Result<(), String> {
        for (_, label) in labels {
            if let SpooledLabel::Position(position) = label {
                self.last_position = self.last_position.max(*position);
            }
        }
        let report = serde_json::to_vec(&(query, labels)).map_err(|error| error.to_string())?;
        let framed = [&report.len().to_ne_bytes()[..], &report].concat();
        self.draft.write(&framed).await.map_err(|error| format!("the labels of the rows cannot be stored: {error}"))
    }

    pub async fn finish(self) -> Result<RowLabels, CallError> {
        let file = self.draft.finish().await.map_err(|error| CallError::host(error.to_string()))?;
        Ok(RowLabels { file, offset: 0, last_position: self.last_position, rows_read: None, has_only_words: false })
    }
}

/// The labels from one call of a builder. Each clone reads them by itself.
#[derive(Debug, Clone)]
pub struct RowLabels {
    pub(crate) file: SpoolFile,
    offset: u64,
    last_position: u64,
    /// The rows that the builder got of each query, unless it got all.
    pub(crate) rows_read: Option<BTreeMap<String, Range<u64>>>,
    /// Only text labels are kept. The file shares an archive with others, so a numeric label would not say which file it
    /// refers to.
    pub(crate) has_only_words: bool,
}

impl RowLabels {
    pub async fn next_report(&mut self) -> Result<Option<LabelReport>, String> {
        let head = self.file.read_at(self.offset, size_of::<usize>()).await.map_err(|error| error.to_string())?;
        let Some(length) = head.first_chunk().copied().map(usize::from_ne_bytes) else { return Ok(None) };
        self.offset += head.len() as u64;
        let report = self.file.read_at(self.offset, length).await.map_err(|error| error.to_string())?;
        self.offset += length as u64;
        let (query, mut labels): (String, Vec<(u64, SpooledLabel)>) =
            serde_json::from_slice(&report).map_err(|error| error.to_string())?;
        labels.retain(|(_, label)| !self.has_only_words || matches!(label, SpooledLabel::Word(_)));
        let rows = self.rows_read.as_ref().map_or(0..u64::MAX, |read| read.get(&query).cloned().unwrap_or_default());
        Ok(Some(LabelReport { query, labels, rows, last_position: self.last_position }))
    }
}

/// Some labels of the rows of one query.
pub struct LabelReport {
    pub query: String,
    labels: Vec<(u64, SpooledLabel)>,
    rows: Range<u64>,
    last_position: u64,
}

impl LabelReport {
    /// Each label with its row, counted over all files of the build. The row is `None` if it lies beyond this file.
    pub fn labels(&self) -> impl Iterator<Item = (Option<u64>, RowLabel<'_>)> {
        self.labels.iter().map(|(row, label)| {
            let label = match label {
                SpooledLabel::Word(word) => RowLabel::Word(word),
                SpooledLabel::Line(line) => RowLabel::Line(*line),
                SpooledLabel::Position(row) => RowLabel::Position { row: *row, of: self.last_position },
            };
            (self.rows.start.checked_add(*row).filter(|row| *row < self.rows.end), label)
        })
    }
}
