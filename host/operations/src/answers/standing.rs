//! Describes the overall result of the partner's answers to a delivery, which the code calls its `Standing`.
//!
//! A file that was only received, or accepted in part, is never called accepted. "Silence" is the agreement that what
//! the partner has not refused within a period counts as accepted.

use std::collections::HashMap;

use uuid::Uuid;
use waybill_rules::answers::AnswerResult;
use waybill_rules::ids::JobId;
use waybill_store::answers::summaries::{self, FileStanding, Silence, SilenceState, Standing};
use waybill_store::{Pool, StoreError};

use crate::text::words::{at, bounded, counted, grouped};

pub(crate) const ANSWERS_CONFLICT: &str =
    "The partner's answers conflict: they both refused and accepted the file, or a row in it.";
pub(crate) const ACCEPTED_THEN_REFUSED: &str = "The partner accepted a file and later refused it, so ask which of its \
    rows they processed. Retry only if they processed none. Otherwise resend the missing rows by key, \
    then give this job up and write off the rest.";
/// Why the refused rows of a file from before a restore are not sent again all at once, and what to do instead.
pub(crate) const AFTER_A_LOSS: &str = "The database lost data after this file was sent, so its refused rows may already have been sent again. Ask \
     the partner which rows are still missing, resend those by key, and give up this job.";

/// What the answers say of some jobs, and of all files of their sets.
#[derive(Debug, Default)]
pub(crate) struct Standings(HashMap<Uuid, Vec<FileStanding>>);

impl Standings {
    pub async fn read(pool: &Pool, jobs: &[Uuid]) -> Result<Self, StoreError> {
        let mut by_job = HashMap::<_, Vec<_>>::new();
        if !jobs.is_empty() {
            for file in summaries::read(pool, jobs).await? {
                by_job.entry(file.asked).or_default().push(file);
            }
        }
        Ok(Self(by_job))
    }

    /// The result for the job's own file.
    pub fn of_file(&self, job: Uuid) -> Option<&Standing> {
        self.of_file_in(JobId(job), job)
    }

    /// The result for one file of the job's set.
    pub fn of_file_in(&self, JobId(job): JobId, file: Uuid) -> Option<&Standing> {
        self.0.get(&job)?.iter().find(|one| one.job == file).map(|one| &one.standing)
    }

    /// The result for the job's file, or the sum over its set if it is the set's own job.
    pub fn of(&self, job: Uuid) -> Option<Standing> {
        let files = self.0.get(&job)?;
        let sum =
            Standing { result: result_of_all(files), ..files.iter().map(|file| file.standing.clone()).reduce(add)? };
        Some(Standing { summary: summary(&sum), ..sum })
    }

    /// The jobs of those files.
    pub fn files(&self, job: Uuid) -> Vec<Uuid> {
        self.0.get(&job).into_iter().flatten().map(|file| file.job).collect()
    }
}

/// A set is accepted only if each of its files is, and partly accepted only if something of it is.
fn result_of_all(files: &[FileStanding]) -> Option<AnswerResult> {
    use AnswerResult::{Accepted, PartlyAccepted, Received, Refused};
    let has = |result| files.iter().any(|file| file.standing.result == result);
    if has(Some(PartlyAccepted)) || (has(Some(Refused)) && has(Some(Accepted))) {
        Some(PartlyAccepted)
    } else if has(Some(Refused)) {
        Some(Refused)
    } else if has(Some(Received)) || (has(None) && has(Some(Accepted))) {
        Some(Received)
    } else {
        has(Some(Accepted)).then_some(Accepted)
    }
}

/// Adds up everything but the result and the summary.
fn add(one: Standing, other: Standing) -> Standing {
    // A file without rows, such as the list of a set, counts for nothing.
    let both = |first: Option<u64>, second: Option<u64>| first.into_iter().chain(second).reduce(u64::saturating_add);
    let is_unclear = |file: &Standing| file.result.is_some() && file.rows.is_some() && file.accepted_rows.is_none();
    let accepted_rows =
        both(one.accepted_rows, other.accepted_rows).filter(|_| !is_unclear(&one) && !is_unclear(&other));
    let shows_none = |file: &Standing| {
        file.shows_no_acceptance || !matches!(file.result, Some(AnswerResult::Accepted | AnswerResult::PartlyAccepted))
    };
    let shows_no_acceptance = (one.shows_no_acceptance || other.shows_no_acceptance)
        && shows_none(&one)
        && shows_none(&other)
        && !one.was_accepted
        && !other.was_accepted;
    let (answered_at, answer) = (one.answered_at, one.answer).max((other.answered_at, other.answer));
    Standing {
        summary: String::new(),
        result: one.result.or(other.result),
        rows: both(one.rows, other.rows),
        accepted_rows,
        refused_rows: one.refused_rows + other.refused_rows,
        returned_rows: one.returned_rows + other.returned_rows,
        refused_groups: one.refused_groups + other.refused_groups,
        released_rows: one.released_rows + other.released_rows,
        written_off_rows: one.written_off_rows + other.written_off_rows,
        undecided_rows: one.undecided_rows + other.undecided_rows,
        has_rows_to_release: one.has_rows_to_release || other.has_rows_to_release,
        has_doubtful_labels: one.has_doubtful_labels || other.has_doubtful_labels,
        is_numbered_differently: one.is_numbered_differently || other.is_numbered_differently,
        may_have_left_again: one.may_have_left_again || other.may_have_left_again,
        was_accepted: one.was_accepted || other.was_accepted,
        has_rows_to_list: one.has_rows_to_list || other.has_rows_to_list,
        is_disputed: one.is_disputed || other.is_disputed,
        counts_disagree: one.counts_disagree || other.counts_disagree,
        shows_no_acceptance,
        needs_person: one.needs_person || other.needs_person,
        answer,
        answered_at,
        added_by: one.added_by.or(other.added_by),
        awaited_until: one.awaited_until.max(other.awaited_until),
        period_seconds: one.period_seconds.max(other.period_seconds),
        is_overdue: one.is_overdue || other.is_overdue,
        silence: one.silence.zip(other.silence).map(|(first, second)| first.max(second)),
        notices: one.notices + other.notices,
        answer_with_notices: one.answer_with_notices.or(other.answer_with_notices),
        answer_with_differences: one.answer_with_differences.or(other.answer_with_differences),
        was_read_differently: one.was_read_differently || other.was_read_differently,
        has_unplaced_doubts: one.has_unplaced_doubts || other.has_unplaced_doubts,
        unknown_rows: one.unknown_rows + other.unknown_rows,
        unmatched_parts: one.unmatched_parts + other.unmatched_parts,
        possible_returns: one.possible_returns + other.possible_returns,
        unreported_rows: one.unreported_rows + other.unreported_rows,
        unmatched_answer: one.unmatched_answer.or(other.unmatched_answer),
    }
}

fn summary(standing: &Standing) -> String {
    let words = summary_with_silence(standing).unwrap_or_else(|| summary_of_answers(standing));
    let explained = standing.possible_returns + u64::from(standing.unreported_rows > 0);
    let others = [
        (standing.possible_returns, "possible return"),
        (standing.unreported_rows, "undecided row"),
        (standing.unmatched_parts.saturating_sub(explained), "unmatched result"),
        (standing.notices, "notice"),
    ];
    let others = others.into_iter().filter(|(count, _)| *count > 0).map(|(count, what)| counted(count, what));
    match others.reduce(|all, next| format!("{all} and {next}")) {
        Some(others) => format!("{words}, with {others}"),
        None => words,
    }
}

/// True if the answers decide every row, so that none is left to be accepted by silence.
fn is_decided(standing: &Standing) -> bool {
    let decided = standing.accepted_rows.unwrap_or_default() + standing.refused_rows;
    standing.result == Some(AnswerResult::Accepted)
        || (standing.result.is_some() && standing.rows.is_some_and(|rows| rows > 0 && decided >= rows))
}

fn summary_with_silence(standing: &Standing) -> Option<String> {
    let state = standing.silence.filter(|_| !is_decided(standing))?.state;
    let verb = standing.refused_or_returned();
    let refused = match standing.rows {
        Some(rows) => format!("{} of {} {verb}", grouped(standing.refused_rows), grouped(rows)),
        None => format!("{} {verb}", counted(standing.refused_rows, "row")),
    };
    Some(match (standing.refused_rows, state == SilenceState::Accepted) {
        (0, true) => "accepted by silence".to_owned(),
        (0, false) => "no refusal seen so far".to_owned(),
        (_, true) => format!("{refused}, and the rest accepted by silence"),
        (_, false) => format!("{refused} so far"),
    })
}

/// What silence means for `subject`, which is a file, a row, or the rest of a file.
pub(crate) fn silence_in_words(Silence { state, until }: Silence, subject: &str) -> String {
    let until = at(until.0);
    match state {
        SilenceState::Accepted => {
            format!("No refusal of {subject} was received by {until}, which counts as acceptance under the contract.")
        }
        SilenceState::Open => format!("The partner can refuse {subject} until {until}."),
        SilenceState::Unconfirmed => format!(
            "The time to refuse {subject} ended at {until}. Silence counts as acceptance once all answers are \
             fetched, read and matched to jobs."
        ),
        SilenceState::Lost => {
            format!(
                "Silence does not count as acceptance of {subject}, because a restore or failover may have lost a \
                 refusal."
            )
        }
    }
}

fn summary_of_answers(standing: &Standing) -> String {
    let accepted = standing.accepted_rows.filter(|accepted| *accepted > 0).zip(standing.rows);
    let counts = accepted.map(|(accepted, rows)| format!("{} of {} accepted", grouped(accepted), grouped(rows)));
    match (standing.result, counts) {
        (None, _) if standing.is_overdue => "no answer in time".to_owned(),
        (None, _) => "answer awaited".to_owned(),
        (Some(AnswerResult::Refused), _) => "refused".to_owned(),
        (Some(AnswerResult::Received), Some(counts)) => format!("{counts} so far"),
        (Some(AnswerResult::Accepted | AnswerResult::PartlyAccepted), Some(counts)) => counts,
        (Some(_), None) if standing.returned_rows > 0 => {
            format!("{} {}", counted(standing.refused_rows, "row"), standing.refused_or_returned())
        }
        (Some(_), None)
            if standing.shows_no_acceptance && standing.counts_disagree && standing.accepted_rows == Some(0) =>
        {
            "none accepted".to_owned()
        }
        (Some(_), None) if standing.shows_no_acceptance => "refused at least in part".to_owned(),
        (Some(result), None) => result_in_words(result).to_owned(),
    }
}

pub const fn result_in_words(result: AnswerResult) -> &'static str {
    match result {
        AnswerResult::Received => "received",
        AnswerResult::Accepted => "accepted",
        AnswerResult::PartlyAccepted => "partly accepted",
        AnswerResult::Refused => "refused",
    }
}

/// The result in whole sentences. They quote nothing from the partner's file.
pub fn sentences(standing: &Standing) -> String {
    let first = match (standing.result, standing.awaited_until) {
        _ if standing.silence.is_some() && !is_decided(standing) => format!("The result: {}.", standing.summary),
        (Some(_), _) => format!("The partner's answer: {}.", standing.summary),
        (None, Some(until)) if standing.is_overdue => format!("The partner did not answer by {}.", at(until.0)),
        (None, Some(until)) => format!("The partner has until {} to answer.", at(until.0)),
        (None, None) => "The partner has not answered.".to_owned(),
    };
    remarks(standing).iter().fold(first, |text, remark| text + " " + remark)
}

pub(crate) fn has_all_rows_accepted(standing: &Standing) -> bool {
    standing.rows.is_some() && standing.accepted_rows == standing.rows && standing.refused_rows == 0
}

/// The words that follow "the partner", of a file that is neither accepted nor refused as a whole.
pub(crate) const fn has_accepted(standing: &Standing) -> &'static str {
    if standing.shows_no_acceptance { "may have accepted" } else { "has accepted" }
}

/// What must be read with the summary.
pub(crate) fn remarks(standing: &Standing) -> Vec<String> {
    let mut remarks = remarks_on_answers(standing);
    let has_rest = standing.refused_rows == 0 || standing.rows != Some(standing.refused_rows);
    let silence = standing.silence.filter(|one| (has_rest && one.state == SilenceState::Open) || !is_decided(standing));
    remarks
        .extend(silence.map(|one| silence_in_words(one, if standing.refused_rows == 0 { "it" } else { "the rest" })));
    remarks.extend(remark_on_unmatched(standing));
    remarks.extend(standing.answer_with_notices.map(|_| "A notice from the partner needs attention.".to_owned()));
    remarks.extend(
        standing
            .answer_with_differences
            .map(|_| "An answer reads differently since the reader changed, and needs review.".to_owned()),
    );
    remarks
}

pub(crate) fn remark_on_unmatched(standing: &Standing) -> Option<String> {
    let answer = standing.unmatched_answer?;
    if standing.unreported_rows > 0 {
        let rows = counted(standing.unreported_rows, "row");
        return Some(format!(
            "The partner mentions {rows} about which the reader reported nothing, so it may have missed a refusal. See the answer {answer}."
        ));
    }
    let what = if standing.possible_returns > 0 { "A possible return" } else { "A result that may be about this file" };
    Some(format!("{what} awaits a decision in the answer {answer}, and does not count until it is matched."))
}

/// Counts the rows that the partner has refused or returned by name, and the decisions about them.
pub fn remark_on_refusals(standing: &Standing) -> Option<String> {
    if standing.result.is_none_or(|result| result == AnswerResult::Refused) {
        return None;
    }
    let refused = standing.refused_rows.saturating_sub(standing.returned_rows);
    let done = [(refused, "refused"), (standing.returned_rows, "returned")].into_iter().filter(|(rows, _)| *rows > 0);
    let done = done.map(|(rows, verb)| format!("{verb} {}", counted(rows, "row")));
    let done = done.reduce(|one, other| format!("{one} and {other}"))?;
    let decided = [(standing.released_rows, "retried"), (standing.written_off_rows, "written off")];
    let decided =
        decided.into_iter().filter(|(rows, _)| *rows > 0).map(|(rows, how)| format!("{} {how}", grouped(rows)));
    let decided = decided.reduce(|one, other| format!("{one}, {other}")).map(|words| format!(" ({words})"));
    Some(format!("The partner {done}{}.", decided.unwrap_or_default()))
}

fn remarks_on_answers(standing: &Standing) -> Vec<String> {
    let mut remarks = Vec::new();
    match (standing.result, standing.refused_rows) {
        (None, ..) => return remarks,
        (Some(AnswerResult::Refused), ..) if standing.was_accepted => remarks.push(
            "The partner had accepted the file earlier. Ask what they processed before you send any of it again."
                .to_owned(),
        ),
        (Some(AnswerResult::PartlyAccepted), 0) if has_all_rows_accepted(standing) => {
            remarks.push("The partner refused a file of the set that has no rows.".to_owned());
        }
        (Some(AnswerResult::PartlyAccepted), 0)
            if standing.refused_groups == 0 && !standing.is_disputed && !standing.counts_disagree =>
        {
            remarks.push("The partner did not accept every row, and has not identified the remaining rows.".to_owned());
        }
        _ => remarks.extend(remark_on_refusals(standing)),
    }
    if standing.has_doubtful_labels {
        let remark = if standing.is_numbered_differently {
            "The partner's numbers may point to the wrong rows, because row_numbers has changed since the file was built."
        } else {
            "The partner's labels may point to the wrong rows, because only some rows of the file have a label."
        };
        remarks.push(remark.to_owned());
    }
    if standing.unknown_rows > 0 {
        remarks.push(format!(
            "The partner quoted {} that no row of the file has. If letters are garbled, correct `encoding` under \
             [answers]. If the template or the builder changes the row_key, make that change in the query instead.",
            counted(standing.unknown_rows, "id")
        ));
    }
    if standing.refused_groups > 0 && standing.result != Some(AnswerResult::Refused) {
        let groups = counted(standing.refused_groups, "group");
        remarks.push(format!("The partner refused {groups} of rows, without naming those rows."));
    }
    if let Some(person) = &standing.added_by {
        remarks.push(format!("This is based on an answer that {} added by hand.", bounded(person, 200)));
    }
    if standing.counts_disagree {
        remarks.push(
            "The partner's totals do not match the file or the refusals they listed, so the rows that they did not \
             list remain undecided."
                .to_owned(),
        );
    }
    if standing.has_unplaced_doubts && !is_decided(standing) && standing.result != Some(AnswerResult::Refused) {
        remarks.push(
            "Part of the partner's answer is unclear or pending, so the rows that it does not list remain undecided."
                .to_owned(),
        );
    }
    if standing.is_disputed {
        remarks.push(ANSWERS_CONFLICT.to_owned());
    }
    remarks.extend(standing.awaited_until.map(|until| {
        if is_decided(standing) {
            format!(
                "Another answer from the partner {} due by {}.",
                if standing.is_overdue { "was" } else { "is" },
                at(until.0)
            )
        } else if standing.is_overdue {
            format!("The partner had not given a complete answer by {}.", at(until.0))
        } else {
            format!("The partner has until {} to complete their answer.", at(until.0))
        }
    }));
    remarks
}

pub(crate) fn advice_on_notices(standing: &Standing) -> Option<String> {
    let answer = standing.answer_with_notices?;
    Some(format!("Read the notice in the answer {answer}, act on it, and dismiss that answer. Do not resend anything."))
}

pub(crate) fn advice_on_unmatched(standing: &Standing) -> Option<String> {
    let answer = standing.unmatched_answer?;
    Some(if standing.unreported_rows > 0 {
        format!(
            "Read what the answer {answer} says about those rows. Then fix the reader, or record their results and dismiss the answer."
        )
    } else {
        format!("Review the answer {answer}. Match it if it is about this job, and otherwise dismiss it.")
    })
}

pub(crate) fn advice_on_differences(standing: &Standing) -> Option<String> {
    let answer = standing.answer_with_differences?;
    Some(format!(
        "Review the differences that the changed reader found in the answer {answer}, then dismiss that answer."
    ))
}
