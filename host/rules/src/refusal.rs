//! An approver's refusal of a file, and what the next approver is told about it.

use serde::Deserialize;
use uuid::Uuid;

/// The most characters that are quoted from a person's name or reason.
const QUOTED: usize = 300;

/// What follows for a delivery from a file that was refused, or canceled while it awaited an approval.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct UnapprovedFile {
    /// The latest refusal among the delivery's jobs.
    pub refusal: Option<ApproverRefusal>,
    /// The original job may be replaced, although it is canceled.
    pub original_can_be_rebuilt: bool,
    /// The latest job was not approved, so a retry builds new files.
    pub must_be_rebuilt: bool,
    /// The job with another delivery key that version 0.5.0 created as the retry.
    pub separate_retry: Option<Uuid>,
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct ApproverRefusal {
    pub job: Uuid,
    pub by: String,
    pub reason: Option<String>,
}

/// A file that was just built, compared with one that an approver has refused.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct ComparisonWithRefused {
    #[serde(flatten)]
    pub refusal: ApproverRefusal,
    /// The key of the refused file's delivery, unless the new file belongs to it too.
    pub other_delivery: Option<String>,
    /// Whether the builder was given the same content. `None` if that was not recorded for both files.
    pub has_same_content: Option<bool>,
    /// Present if the ledger has the refused file's rows.
    pub rows: Option<RepeatedRows>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub struct RepeatedRows {
    /// The rows in the refused file.
    pub refused: u64,
    /// Those of them that the new file has too.
    pub repeated: u64,
    /// Those of the repeated rows whose values are the same.
    pub unchanged: u64,
}

impl ApproverRefusal {
    /// Says who has refused `file`, and why.
    pub fn sentence(&self, file: &str) -> String {
        let quoted = |text: &str| {
            let start: String = text.trim().chars().take(QUOTED).collect();
            crate::shown::literal(&if start.len() < text.trim().len() { start + "…" } else { start })
        };
        match self.reason.as_deref().map(quoted).filter(|reason| !reason.is_empty()) {
            Some(reason) => format!("{} refused {file}: “{reason}”.", quoted(&self.by)),
            None => format!("{} refused {file}.", quoted(&self.by)),
        }
    }
}

impl ComparisonWithRefused {
    /// The warning for an approver. `None` if the refused file belongs to another delivery, and has none of the new rows.
    pub fn warning(&self) -> Option<String> {
        let file = match (&self.other_delivery, self.rows) {
            (None, _) => "an earlier version of this file".to_owned(),
            (Some(_), Some(RepeatedRows { repeated: 0, .. })) => return None,
            (Some(key), _) => format!("the file of the delivery “{key}”"),
        };
        // A new file also has the rows that have become due since, so its content differs although nothing was corrected.
        let change = match (self.rows, self.has_same_content) {
            (Some(rows), _) if rows.unchanged == rows.refused => {
                "None of the rows in the refused file has changed since, and this file contains all of them.".to_owned()
            }
            (Some(RepeatedRows { refused, repeated, unchanged }), _) => format!(
                "Of the rows in the refused file ({refused}), this file contains {unchanged} unchanged and {} with new \
                 values.",
                repeated - unchanged
            ),
            (None, Some(true)) => "The content has not changed since.".to_owned(),
            (None, Some(false)) => "The content has changed since.".to_owned(),
            (None, None) => "Waybill cannot tell whether the content has changed since.".to_owned(),
        };
        Some(format!("{} {change}", self.refusal.sentence(&file)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn warning(other: Option<&str>, has_same_content: Option<bool>, rows: Option<[u64; 3]>) -> Option<String> {
        let refusal = ApproverRefusal { job: Uuid::nil(), by: "anna".to_owned(), reason: Some("too high".to_owned()) };
        let rows = rows.map(|[refused, repeated, unchanged]| RepeatedRows { refused, repeated, unchanged });
        ComparisonWithRefused { refusal, other_delivery: other.map(str::to_owned), has_same_content, rows }.warning()
    }

    #[test]
    fn new_rows_in_a_rebuilt_file_do_not_pass_for_a_correction() {
        for (has_same_content, rows, words) in [
            (Some(true), None, "has not changed"),
            (Some(false), None, "content has changed"),
            (None, None, "cannot tell"),
            (Some(false), Some([3, 3, 3]), "None of the rows"),
            (Some(false), Some([4, 3, 2]), "2 unchanged and 1 with new values"),
        ] {
            let text = warning(None, has_same_content, rows).unwrap();
            assert!(text.starts_with("anna refused") && text.contains("too high") && text.contains(words), "{text}");
        }
    }

    #[test]
    fn another_delivery_is_mentioned_only_if_the_new_file_may_have_its_rows() {
        assert_eq!(warning(Some("mon"), Some(false), Some([3, 0, 0])), None);
        assert!([Some([3, 1, 0]), None].iter().all(|rows| warning(Some("mon"), None, *rows).unwrap().contains("mon")));
    }
}
