//! The input of the verdict on answers: what the partner's answers say about one file.
//!
//! Rows with the same history are counted rather than listed, so the facts do not grow with the file.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::answers::AnswerResult;

#[derive(Debug, Clone, Deserialize)]
pub struct AnswerFacts {
    /// The rows of the file, if a builder has counted them.
    pub rows: Option<u64>,
    pub is_replacement: bool,
    /// The oldest comes first.
    pub reports: Vec<Report>,
    pub named: Vec<RowHistory>,
}

/// What one answer says of the file.
#[derive(Debug, Clone, Default, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct Report {
    /// When the report was seen, which orders the reports. Those from one archive have the same value.
    pub seen_at: u64,
    pub file_result: Option<AnswerResult>,
    /// It is agreed that this kind of answer lists only the rows that it does not accept.
    pub accepts_unnamed_rows: bool,
    /// Its refusals are payments that the bank has returned.
    pub lists_returns: bool,
    /// The answer has input that was not read, or a record that was not understood.
    pub is_incomplete: bool,
    pub refused_rows: u64,
    pub refused_groups: u64,
    pub names_pending: bool,
    pub counts: PartnerCounts,
}

/// The partner's own counts of rows.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, JsonSchema)]
pub struct PartnerCounts {
    pub total: Option<u64>,
    pub accepted: Option<u64>,
    pub pending: Option<u64>,
    pub refused: Option<u64>,
}

/// Rows or groups about which the same reports have said the same. Reports are referred to by their index.
#[derive(Debug, Clone, Deserialize)]
pub struct RowHistory {
    pub kind: NamedKind,
    pub first_refusal: Option<usize>,
    pub last_acceptance: Option<usize>,
    pub last_receipt: Option<usize>,
    pub count: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NamedKind {
    Row,
    /// A key that the file did not have. It may be another spelling of any row's key.
    UnknownRow,
    Group,
}

impl AnswerFacts {
    pub(super) fn any(&self, condition: impl Fn(&Report) -> bool) -> bool {
        self.reports.iter().any(condition)
    }

    /// When the latest report with this condition was seen. `None` compares as earlier than any time.
    pub(super) fn latest(&self, condition: impl Fn(&Report) -> bool) -> Option<u64> {
        self.reports.iter().rfind(|report| condition(report)).map(|report| report.seen_at)
    }

    pub(super) fn seen_at(&self, position: Option<usize>) -> Option<u64> {
        Some(self.reports.get(position?)?.seen_at)
    }

    pub(super) fn count(&self, condition: impl Fn(&RowHistory) -> bool) -> u64 {
        self.named.iter().filter(|history| condition(history)).map(|history| history.count).sum()
    }

    /// True if `count` rows make up the whole file.
    pub(super) fn is_covered_by(&self, count: u64) -> bool {
        count > 0 && self.rows.is_some_and(|rows| count >= rows)
    }
}

impl Report {
    pub(super) fn accepts_file(&self) -> bool {
        self.file_result == Some(AnswerResult::Accepted)
    }

    pub(super) fn says_partly(&self) -> bool {
        self.file_result == Some(AnswerResult::PartlyAccepted)
    }

    pub(super) const fn accepts_by_omission(&self) -> bool {
        self.accepts_unnamed_rows && self.file_result.is_none()
    }

    /// True if the report accepts the rows that it does not name, provided that nothing casts doubt on them.
    pub(super) fn accepts_the_rest(&self) -> bool {
        self.accepts_file() || self.says_partly() || self.accepts_by_omission()
    }

    pub(super) const fn names_refusals(&self) -> bool {
        self.refused_rows + self.refused_groups > 0
    }

    pub(super) const fn returns_rows(&self) -> bool {
        self.lists_returns && self.names_refusals()
    }
}
