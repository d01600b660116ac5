//! Adds up what the reports name and what they count. A refusal always counts, and otherwise the latest decision does.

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
    /// Those of the refused that the same answer or a later one has accepted.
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
                // A later acceptance of the file makes it a row like those that are not named.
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
        // A mere receipt may be listed after the decision.
        let latest = decisions
            .max_by_key(|one| one.counts.accepted.is_some() || one.file_result != Some(AnswerResult::Received));
        let latest = latest.map(|one| one.counts).unwrap_or_default();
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

/// The counts of several reports add up only if each speaks of nothing but groups that no earlier one has refused.
fn rows_in_refused_groups(facts: &AnswerFacts) -> u64 {
    let distinct = facts.reports.iter().enumerate().filter(|(position, report)| {
        report.refused_groups > 0
            && report.refused_rows == 0
            && report.counts.accepted.or(report.counts.pending).is_none()
            && report.refused_groups == facts.count(|one| one.first_refusal == Some(*position))
    });
    distinct.filter_map(|(_, report)| report.counts.refused).sum()
}
