//! Adds up the results that the answers give for named rows, and the partner's own counts.
//!
//! A refusal always counts. Otherwise the latest decision does.

use super::facts::{AnswerFacts, NamedKind, Report};
use crate::answers::AnswerResult;

#[derive(Default)]
pub(super) struct Tally {
    pub rows: Results,
    pub unknown_rows: Results,
    pub groups: Results,
    pub counted_total: Option<u64>,
    pub counted_accepted: Option<u64>,
    /// It is at least the number of rows that are refused by name.
    pub counted_refused: u64,
    /// The rows that the partner counts as undecided without naming them.
    pub unnamed_pending: u64,
}

#[derive(Default)]
pub(super) struct Results {
    pub named: u64,
    pub accepted: u64,
    pub pending: u64,
    pub refused: u64,
    /// How many of the refused ones were also accepted, by the same answer or a later one.
    pub disputed: u64,
}

impl Tally {
    pub fn of(facts: &AnswerFacts) -> Self {
        let mut tally = Self::default();
        let file_accepted_at = facts.latest(Report::accepts_file);
        for history in &facts.named {
            let results = match history.kind {
                NamedKind::Row => &mut tally.rows,
                NamedKind::UnknownRow => &mut tally.unknown_rows,
                NamedKind::Group => &mut tally.groups,
            };
            results.named += history.count;
            match (facts.seen_at(history.first_refusal), facts.seen_at(history.last_acceptance)) {
                (Some(refused_at), accepted_at) => {
                    results.refused += history.count;
                    results.disputed += if accepted_at >= Some(refused_at) { history.count } else { 0 };
                }
                (None, Some(_)) => results.accepted += history.count,
                // The file was accepted after this row was reported as pending, so the row is treated like an unnamed
                // one.
                (None, None) if file_accepted_at > facts.seen_at(history.last_receipt) => {}
                (None, None) => results.pending += history.count,
            }
        }
        tally.add_counts(facts);
        tally
    }

    pub const fn refused_rows(&self) -> u64 {
        self.rows.refused + self.unknown_rows.refused
    }

    pub const fn pending_rows(&self) -> u64 {
        self.rows.pending + self.unknown_rows.pending + self.unnamed_pending
    }

    fn add_counts(&mut self, facts: &AnswerFacts) {
        let reports = || facts.reports.iter();
        let decisions = reports().filter(|one| {
            one.counts.accepted.or(one.counts.pending).is_some() || one.accepts_file() || one.says_partly()
        });
        // A report that only confirms receipt may be listed after the decision, and must not replace it.
        let latest = decisions
            .max_by_key(|one| one.counts.accepted.is_some() || one.file_result != Some(AnswerResult::Received));
        let latest = latest.map_or_default(|one| one.counts);
        self.counted_total = reports().filter_map(|one| one.counts.total).max();
        self.counted_accepted = latest.accepted.or(self.counted_total.filter(|total| *total == 0));
        self.counted_refused = reports()
            .filter_map(|one| one.counts.refused)
            .fold(self.refused_rows().max(rows_in_refused_groups(facts)), u64::max);
        let decided = self.counted_refused + self.counted_accepted.unwrap_or_default().max(self.rows.accepted);
        let undecided = facts.rows.unwrap_or(u64::MAX).saturating_sub(decided);
        self.unnamed_pending = latest.pending.unwrap_or_default().min(undecided).saturating_sub(self.pending_rows());
    }
}

/// Sums the partner's counts of rows in refused groups. To avoid counting a row twice, a report is included only if it
/// refuses nothing but groups that no earlier report has refused.
fn rows_in_refused_groups(facts: &AnswerFacts) -> u64 {
    let distinct = facts.reports.iter().enumerate().filter(|(position, report)| {
        report.refused_groups > 0
            && report.refused_rows == 0
            && report.counts.accepted.or(report.counts.pending).is_none()
            && report.refused_groups == facts.count(|one| one.first_refusal == Some(*position))
    });
    distinct.filter_map(|(_, report)| report.counts.refused).sum()
}
