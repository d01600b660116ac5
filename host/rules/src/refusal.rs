//! An approver's refusal of a file, and what the next approver is told about it.

use serde::Deserialize;
use time::OffsetDateTime;
use uuid::Uuid;

use crate::policy::Conditions;
use crate::zone::Zone;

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
    /// With several queries, a new row may still belong to a refused one.
    pub fn warning(&self, has_several_queries: bool) -> Option<String> {
        let file = match (&self.other_delivery, self.rows) {
            (None, _) => "an earlier version of this file".to_owned(),
            (Some(key), Some(RepeatedRows { repeated: 0, .. })) => {
                let refusal = self.refusal.sentence(&format!("the file of the delivery “{key}”"));
                let advice = "Its rows are not in this file, so refuse this one if any of its rows belongs to them.";
                return has_several_queries.then(|| format!("{refusal} {advice}"));
            }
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

/// The warning for a file that is rebuilt on a later day than its original job was created.
pub fn old_dates(created_at: OffsetDateTime, conditions: &Conditions, zone: &Zone) -> Option<String> {
    warn_of_dates(created_at, conditions.now, zone, conditions.keyed.filtered_queries() > 0)
}

fn warn_of_dates(created_at: OffsetDateTime, now: OffsetDateTime, zone: &Zone, has_ledger: bool) -> Option<String> {
    let day = zone.at(created_at).date();
    let (rows, next) =
        if has_ledger { (" with `--rows owed`", "the next file takes its rows") } else { ("", "create a new job") };
    (day < zone.at(now).date()).then(|| {
        format!(
            "The rebuilt file keeps its original time, so dates that depend on it, such as an execution date, are those \
             of {day}. For current dates, an operator can give this delivery up{rows}, and {next}."
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_are_old_from_the_next_day_in_the_zone_of_the_destination() {
        let evening = OffsetDateTime::UNIX_EPOCH + time::Duration::hours(22);
        let later = evening + time::Duration::minutes(90);
        let berlin = Zone::try_from("Europe/Berlin".to_owned()).unwrap();
        assert_eq!(warn_of_dates(evening, later, &Zone::default(), true), None);
        assert!(warn_of_dates(evening, later, &berlin, true).unwrap().contains("1970-01-01. For current dates"));
        assert!(!warn_of_dates(evening, later, &berlin, false).unwrap().contains("--rows"));
    }

    fn warning(other: Option<&str>, has_same_content: Option<bool>, rows: Option<[u64; 3]>) -> Option<String> {
        let refusal = ApproverRefusal { job: Uuid::nil(), by: "anna".to_owned(), reason: Some("too high".to_owned()) };
        let rows = rows.map(|[refused, repeated, unchanged]| RepeatedRows { refused, repeated, unchanged });
        ComparisonWithRefused { refusal, other_delivery: other.map(str::to_owned), has_same_content, rows }
            .warning(false)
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
