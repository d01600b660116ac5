//! Combines all of the partner's answers to one file into a verdict.
//!
//! [`judge`] asks four questions in turn:
//!
//! 1. Do the answers contradict each other? Then nothing counts as accepted.
//! 2. Is the whole file refused?
//! 3. Is anything refused that they do not name? Then only the rows that they name are decided.
//! 4. Does a complete answer accept the rows that it does not name?
//!
//! The results `refused` and `partly_accepted` need a person, so every doubtful case becomes `partly_accepted`.

mod facts;
mod tally;
#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};

pub use self::facts::{AnswerFacts, NamedKind, PartnerCounts, Report, RowHistory};
use self::tally::Tally;
use super::AnswerResult;

/// The verdict as the table `job_answers` stores it, whose comments explain the fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "it is a stored format")]
pub struct AnswerVerdict {
    pub result: AnswerResult,
    pub accepted_rows: Option<u64>,
    pub refused_rows: u64,
    pub pending_rows: u64,
    pub disputed_rows: u64,
    pub refused_groups: u64,
    pub refusals: u64,
    pub accepts_the_rest: bool,
    pub is_disputed: bool,
    pub was_accepted: bool,
    pub counts_disagree: bool,
    pub shows_no_acceptance: bool,
    pub has_unplaced_doubts: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum VerdictChange {
    None,
    Updated,
    /// A person's decision about the earlier verdict does not cover this one.
    Raised,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Conclusion {
    Contradictory,
    Refused,
    /// The partner's counts do not fit the file, or the rows that they name.
    Miscounted,
    /// The partner says "partly", and nothing shows which rows are meant.
    Unexplained,
    RestAccepted,
    RestOpen,
}

pub fn judge(facts: &AnswerFacts) -> AnswerVerdict {
    let tally = Tally::of(facts);
    let conclusion = conclude(facts, &tally);
    let rows = facts.rows.unwrap_or(u64::MAX);
    let refused_rows = tally.refused_rows().min(rows);
    let pending_rows = tally.pending_rows().min((rows - refused_rows).saturating_sub(tally.rows.accepted));
    let refusals = tally.counted_refused + tally.groups.refused;
    let result = match conclusion {
        Conclusion::Refused => AnswerResult::Refused,
        Conclusion::RestAccepted if refusals + pending_rows == 0 => AnswerResult::Accepted,
        Conclusion::RestOpen if refusals == 0 && facts.is_covered_by(tally.rows.accepted) => AnswerResult::Accepted,
        Conclusion::RestOpen if refusals == 0 && answers_empty_file(facts, &tally) => AnswerResult::Accepted,
        Conclusion::RestAccepted | Conclusion::RestOpen if refusals == 0 => AnswerResult::Received,
        _ => AnswerResult::PartlyAccepted,
    };
    let accepted_rows =
        accepted_rows(facts, &tally, conclusion).map(|count| count.min(rows - refused_rows - pending_rows));
    let may_be_accepted = matches!(conclusion, Conclusion::Contradictory | Conclusion::RestAccepted)
        || accepted_rows > Some(0)
        || accepts_some_rows(facts)
        || (refusals == 0 && tally.counted_accepted != Some(0));
    AnswerVerdict {
        result,
        accepted_rows,
        refused_rows,
        pending_rows,
        disputed_rows: (tally.rows.disputed + tally.unknown_rows.disputed).min(rows),
        refused_groups: tally.groups.refused,
        refusals,
        accepts_the_rest: conclusion == Conclusion::RestAccepted,
        is_disputed: conclusion == Conclusion::Contradictory,
        was_accepted: facts.any(Report::accepts_file),
        counts_disagree: conclusion == Conclusion::Miscounted
            || (conclusion == Conclusion::Unexplained && refused_rows > 0),
        shows_no_acceptance: result == AnswerResult::PartlyAccepted && !may_be_accepted,
        has_unplaced_doubts: has_unplaced_doubts(facts, &tally),
    }
}

impl AnswerVerdict {
    pub fn change_from(&self, earlier: Option<&Self>) -> VerdictChange {
        let troubles = |one: &Self| {
            [one.refusals, one.refused_rows, one.disputed_rows, one.is_disputed.into(), one.counts_disagree.into()]
        };
        let Some(earlier) = earlier.filter(|earlier| earlier.result == self.result) else {
            return VerdictChange::Raised;
        };
        if troubles(self).into_iter().zip(troubles(earlier)).any(|(now, before)| now > before) {
            VerdictChange::Raised
        } else if *earlier == (Self { was_accepted: earlier.was_accepted, ..*self }) {
            VerdictChange::None
        } else {
            VerdictChange::Updated
        }
    }
}

fn conclude(facts: &AnswerFacts, tally: &Tally) -> Conclusion {
    let refusal = facts.reports.iter().find(|one| one.file_result == Some(AnswerResult::Refused));
    let is_unexplained = facts.any(|one| one.says_partly() && !is_explained(one, facts, tally));
    if refusal.is_some_and(|refusal| is_contradicted(refusal, facts))
        || facts.any(|one| counts_a_refusal_as_accepted(one, facts.rows))
        || (is_unexplained && facts.is_covered_by(tally.rows.accepted.max(tally.counted_accepted.unwrap_or_default())))
    {
        Conclusion::Contradictory
    } else if refusal.is_some() || refuses_every_row(facts, tally) {
        Conclusion::Refused
    } else if counts_too_many(facts, tally) || counts_unnamed_refusals(facts, tally) {
        Conclusion::Miscounted
    } else if is_unexplained {
        Conclusion::Unexplained
    } else if rest_accepted_at(facts).is_some()
        && tally.groups.refused + tally.unnamed_pending == 0
        && !has_unplaced_doubts(facts, tally)
    {
        Conclusion::RestAccepted
    } else {
        Conclusion::RestOpen
    }
}

fn accepted_rows(facts: &AnswerFacts, tally: &Tally, conclusion: Conclusion) -> Option<u64> {
    let shown = tally.counted_accepted.max(Some(tally.rows.accepted).filter(|named| *named > 0));
    let shown = shown.map(|count| count.min(facts.rows.unwrap_or(u64::MAX).saturating_sub(tally.counted_refused)));
    match conclusion {
        Conclusion::Contradictory => None,
        Conclusion::Refused => Some(0),
        Conclusion::RestAccepted => facts.rows.or(tally.counted_accepted),
        Conclusion::RestOpen if tally.groups.refused == 0 && !facts.any(Report::says_partly) => shown.or(Some(0)),
        Conclusion::RestOpen | Conclusion::Miscounted | Conclusion::Unexplained => {
            shown.filter(|_| !counts_too_many(facts, tally))
        }
    }
}

/// True if the file had no rows and an answer says nothing against it. No results for rows can follow, so that answer
/// is complete.
fn answers_empty_file(facts: &AnswerFacts, tally: &Tally) -> bool {
    facts.rows == Some(0)
        && facts.named.is_empty()
        && facts.any(|one| !one.lists_returns)
        && tally.unnamed_pending == 0
        && !has_unplaced_doubts(facts, tally)
}

fn accepts_some_rows(facts: &AnswerFacts) -> bool {
    facts.any(Report::says_partly) || facts.count(|one| one.last_acceptance.is_some()) > 0
}

fn accepts_by_word_or_count(report: &Report) -> bool {
    report.accepts_file() || report.counts.accepted > Some(0)
}

/// True if other answers contradict this refusal of the whole file.
///
/// A bank may accept a file at first and refuse it later, which is no contradiction. But a refusal that comes after the
/// rows were decided may be about a second copy of the file, and the refusal of a replacement may be about its
/// original.
fn is_contradicted(refusal: &Report, facts: &AnswerFacts) -> bool {
    accepts_some_rows(facts)
        || facts.any(|one| one.returns_rows() || (one.accepts_by_omission() && !one.names_pending))
        || facts.latest(accepts_by_word_or_count).is_some_and(|at| at >= refusal.seen_at || facts.is_replacement)
}

fn counts_a_refusal_as_accepted(report: &Report, rows: Option<u64>) -> bool {
    let both = report.counts.accepted.zip(rows.max(report.counts.total));
    both.is_some_and(|(accepted, rows)| {
        accepted > 0 && report.refused_rows > 0 && accepted + report.refused_rows > rows
    })
}

/// True if it is known why a report says "partly accepted": a refusal is named, or rows were still undecided at the
/// time. A bank's return explains nothing, because that payment had been accepted.
fn is_explained(partly: &Report, facts: &AnswerFacts, tally: &Tally) -> bool {
    let said_at = Some(partly.seen_at);
    let accepted_since = facts.count(|one| one.kind == NamedKind::Row && facts.seen_at(one.last_acceptance) > said_at);
    let was_waiting = partly.names_pending || partly.counts.pending > Some(0);
    facts.any(|one| one.names_refusals() && !one.lists_returns)
        || partly.names_refusals()
        || facts.is_covered_by(accepted_since)
        || (was_waiting && (accepted_since > 0 || facts.latest(accepts_by_word_or_count) > said_at))
        || (was_waiting && tally.pending_rows() > 0 && !facts.is_covered_by(tally.rows.accepted))
}

/// True if the answers refuse every row, by name or by count, so that the whole file counts as refused.
///
/// This is never true of a file with returned payments. Such a file could otherwise be recorded as failed, and its rows
/// would be sent again automatically.
fn refuses_every_row(facts: &AnswerFacts, tally: &Tally) -> bool {
    let Some(rows) = facts.rows.filter(|rows| *rows > 0) else { return false };
    let by_name =
        tally.rows.refused == rows && tally.rows.accepted + tally.rows.disputed + tally.unknown_rows.disputed == 0;
    let by_count = tally.counted_refused == rows
        && tally.refused_rows() < rows
        && tally.counted_total.is_none_or(|total| total == rows)
        && tally.counted_accepted.unwrap_or_default() == 0
        && !accepts_some_rows(facts)
        && facts.latest(Report::accepts_file) <= facts.latest(|one| one.counts.refused > Some(0));
    (by_name || by_count) && !facts.any(|one| one.says_partly() || one.returns_rows())
}

fn counts_too_many(facts: &AnswerFacts, tally: &Tally) -> bool {
    let accepts = facts.any(Report::accepts_the_rest) || accepts_some_rows(facts) || tally.counted_accepted > Some(0);
    accepts && facts.rows.is_some() && tally.counted_total.max(tally.counted_accepted) > facts.rows
}

/// True if the counts have more refusals than are named, or leave out rows of a file that the partner calls decided.
fn counts_unnamed_refusals(facts: &AnswerFacts, tally: &Tally) -> bool {
    let sum = tally.counted_accepted.map(|accepted| accepted + tally.counted_refused + tally.pending_rows());
    let leaves_rows_out =
        sum.into_iter().chain(tally.counted_total).any(|count| Some(count.max(tally.rows.named)) < facts.rows);
    (tally.counted_refused > tally.refused_rows() && tally.groups.refused == 0)
        || (leaves_rows_out && rest_accepted_at(facts).is_some())
}

fn rest_accepted_at(facts: &AnswerFacts) -> Option<u64> {
    facts.latest(|one| one.accepts_the_rest() || (facts.rows.is_some() && one.counts.accepted == facts.rows))
}

/// True if the answers have a refusal or an undecided result that cannot be matched to a row, and so may concern any
/// row.
fn has_unplaced_doubts(facts: &AnswerFacts, tally: &Tally) -> bool {
    // An unclear return may be anybody's, so it does not undo what another answer has accepted.
    let incomplete_at = facts.latest(|one| one.is_incomplete && (one.accepts_the_rest() || !one.lists_returns));
    tally.unknown_rows.refused + tally.groups.pending > 0
        || (incomplete_at.is_some() && incomplete_at >= rest_accepted_at(facts))
}
