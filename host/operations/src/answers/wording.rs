//! Puts an answer, its parts and its records into words.

use waybill_rules::answers::AnswerResult;
use waybill_rules::answers::mentions::MENTIONED;
use waybill_store::answers::notices::{AnswerNotice, FileReading, ReadingChange};
use waybill_store::answers::read::{
    AnswerPart, AnswerState, FetchedAnswer, RefusalDecision, RowVerdict, VerdictSubject, WhyUntied,
};

use crate::answers::standing::result_in_words;
use crate::text::words::{bounded, counted, grouped, sentence, stopped};

/// The most characters that are quoted from a partner or a person.
pub(super) const WORDS: usize = 200;

/// An answer's status, in whole sentences.
pub fn state_in_words(answer: &FetchedAnswer) -> String {
    let own = match (answer.state, answer.untied_parts, answer.part_count) {
        (AnswerState::Reading, ..) => "The answer is being read.".to_owned(),
        (AnswerState::OtherKind, ..) if answer.bytes.is_none() => "The answer was not fetched.".to_owned(),
        (AnswerState::OtherKind, ..) => {
            "This file is not an answer for this destination, but another kind of message.".to_owned()
        }
        (AnswerState::Unreadable, ..) if answer.is_failed_import() => {
            sentence(answer.problem.as_deref().unwrap_or_default())
        }
        (AnswerState::Unreadable, ..) => {
            format!(
                "The answer cannot be read. {}",
                sentence(answer.problem.as_deref().unwrap_or("no reason is recorded"))
            )
        }
        (AnswerState::Read, ..) if answer.odd_records > 0 => {
            format!(
                "The answer has {} that the reader skipped or did not understand.",
                counted(answer.odd_records, "record")
            )
        }
        (AnswerState::Read, _, 0) => "The answer does not mention any delivery of this destination.".to_owned(),
        (AnswerState::Read, 0, 1) => "The answer is matched to a job.".to_owned(),
        (AnswerState::Read, 0, all) => format!("All {} parts of the answer are matched to jobs.", grouped(all)),
        (AnswerState::Read, _, 1) => "The answer is not matched to any job.".to_owned(),
        (AnswerState::Read, untied, all) => {
            format!("The answer has {}, with {} not matched to any job.", counted(all, "part"), grouped(untied))
        }
    };
    let own = match answer.differences {
        0 => own,
        count => format!("{own} Reading it again after the reader changed showed {}.", counted(count, "difference")),
    };
    let own = match answer.added_by.as_ref().zip(answer.added_because.as_ref()) {
        Some((by, why)) => stopped(&format!("{own} {} added it by hand: {}", bounded(by, WORDS), bounded(why, WORDS))),
        None => own,
    };
    let own = answer.notices.iter().fold(own, |own, notices| format!("{own} It has {}.", bounded(notices, 2 * WORDS)));
    match answer.dismissed_by.as_ref().zip(answer.dismissed_because.as_ref()) {
        Some((by, why)) => stopped(&format!("{own} {} dismissed it: {}", bounded(by, WORDS), bounded(why, WORDS))),
        None => own,
    }
}

/// What a part says, such as `partly accepted (PART), 2 rows refused`.
pub fn result_of_part(part: &AnswerPart) -> String {
    let of_file = part.result.map(|result| {
        let code = part.code.as_ref().map_or_default(|code| format!(" ({})", bounded(code, WORDS)));
        format!("{}{code}", result_in_words(result))
    });
    let verb = if part.is_return { "returned" } else { "refused" };
    let of_rows = match (part.named_rows, part.refused_rows) {
        (0, _) => None,
        (records, _) if is_undecided(part.why_untied) => Some(counted(records, "record")),
        (_, refused) if part.refused_groups > 0 => {
            let rows = refused.saturating_sub(part.refused_groups);
            let beside = if rows == 0 { String::new() } else { format!(" and {}", counted(rows, "single row")) };
            Some(format!("{} of rows{beside} refused", counted(part.refused_groups, "group")))
        }
        (named, refused) if named == refused => Some(format!("{} {verb}", counted(refused, "row"))),
        (named, refused) => Some(format!("{} named, {} {verb}", counted(named, "row"), grouped(refused))),
    };
    of_file
        .into_iter()
        .chain(of_rows)
        .chain((part.notices > 0).then(|| counted(part.notices, "notice")))
        .reduce(|first, next| format!("{first}, {next}"))
        .unwrap_or("no decision".to_owned())
}

/// How a part was matched to a job, or why it is not, in a sentence.
pub fn part_in_words(part: &AnswerPart) -> String {
    if let Some((by, why)) = part.decided_by.as_ref().zip(part.decided_because.as_ref()) {
        return stopped(&format!("{} matched it: {}", bounded(by, WORDS), bounded(why, WORDS)));
    }
    let what = match part.tied_by.as_deref() {
        None => return why_untied(part),
        Some("key") => "the delivery key",
        Some("name") => "the name of our file",
        Some("stem") => "the stem of our file's name",
        Some("serial") => "the serial number",
        Some("reference") => "the reference in our file",
        Some("labels") => "the labels of its rows",
        Some("request") => "the request that it replies to",
        Some("rows") => "the keys of its rows",
        Some(other) => other,
    };
    format!("Matched by {what}.")
}

fn why_untied(part: &AnswerPart) -> String {
    let key = |place: usize| part.fitting_keys.get(place).map_or_default(|key| format!(" ({key})"));
    let jobs = part.fitting_jobs.iter().enumerate().map(|(place, job)| format!("job {job}{}", key(place)));
    let jobs = jobs.collect::<Vec<_>>().join(", ");
    match part.why_untied {
        Some(WhyUntied::FitsSeveral) if part.fits_other_destination => {
            format!("This could match {jobs}, but it may be about another destination that reads this folder.")
        }
        Some(WhyUntied::FitsSeveral) if part.fitting_jobs.len() == 1 => {
            format!(
                "This could match {jobs}, but that job replaces a file in which the same row numbers or labels \
                 meant other rows."
            )
        }
        Some(WhyUntied::FitsSeveral) => format!("This could match several jobs: {jobs}."),
        Some(WhyUntied::Repeated) => {
            format!(
                "This could match {jobs}, but the partner has sent the same answer before, or has refused or returned \
                 these rows before, so it may be about an earlier file."
            )
        }
        Some(WhyUntied::OtherRows) => format!(
            "This could match {jobs}, but that file contained none of the rows named here. Either the answer is \
             about another file, or the partner does not quote the row_key exactly. If letters are garbled, correct \
             `encoding` under [answers]. Line numbers and other labels match only if the builder reports them, as with the setting row_numbers."
        ),
        Some(WhyUntied::AfterLoss) => format!(
            "This could match {jobs}, but it may be about a later file that the database lost in a restore or \
             failover."
        ),
        Some(WhyUntied::OtherAmount) => format!(
            "The identifier matches a payment in {jobs}, but the amount differs, so this may be somebody else's \
             return."
        ),
        Some(WhyUntied::UnprovenReturn) => {
            format!("The identifier matches a payment in {jobs}, but nothing proves that the payment was returned.")
        }
        Some(WhyUntied::Unclear) => {
            "This part may be a refusal or a return, so rows that the answer does not name are not counted as \
             accepted."
                .to_owned()
        }
        Some(WhyUntied::Skipped) => {
            "The reader is configured to skip this record, but it names a row that was sent. If its status is not \
             a refusal, add the status to `accepted` under [answers] in partner.toml."
                .to_owned()
        }
        Some(WhyUntied::Mentioned) => format!(
            "The answer's text has the keys of these rows of {jobs}, but the reader reported nothing about them. It \
             may have missed a refusal, so they do not count as accepted. If the partner names them for another \
             reason, have the reader report them as accepted."
        ),
        Some(WhyUntied::NamesNothing) => "This part does not name a delivery.".to_owned(),
        Some(WhyUntied::FitsNone) | None => {
            let of_group = part.functional_group.as_ref().map(|group| format!(" of the functional group {group}"));
            format!("This matches no file{} that was sent before the answer arrived.", of_group.unwrap_or_default())
        }
    }
}

/// What a verdict is about, and what it says.
pub fn verdict_in_words(verdict: &RowVerdict) -> (String, String) {
    let subject = subject_in_words(verdict.about, verdict.key.as_deref());
    let subject = match verdict.row_key.as_deref() {
        None | Some([]) => subject,
        Some(key) => format!("{subject} (key {})", key.join(", ")),
    };
    let decisions = [(verdict.is_retried, ", retried"), (verdict.is_written_off, ", written off")];
    let decisions: String = decisions.into_iter().filter_map(|(applies, words)| applies.then_some(words)).collect();
    let remarks = doubts_about(verdict).fold(decisions, |remarks, doubt| remarks + ", but " + doubt);
    let result = match verdict.result {
        _ if verdict.code == MENTIONED => "undecided",
        AnswerResult::Refused if verdict.is_return => "returned",
        other => result_in_words(other),
    };
    (subject, format!("{result}{}{remarks}", in_parentheses(&verdict.code)))
}

/// The partner's code after a result. A result that follows from a list or a count has none.
fn in_parentheses(code: &str) -> String {
    if code.is_empty() { String::new() } else { format!(" ({})", bounded(code, WORDS)) }
}

/// True for a record in an answer that must not be called a refusal until a person has decided that it is one.
const fn is_undecided(why: Option<WhyUntied>) -> bool {
    matches!(
        why,
        Some(
            WhyUntied::Unclear
                | WhyUntied::Skipped
                | WhyUntied::Mentioned
                | WhyUntied::OtherAmount
                | WhyUntied::UnprovenReturn
        )
    )
}

/// What a record that needs a person is about, and what it says.
pub fn notice_in_words(notice: &AnswerNotice) -> (String, String) {
    let result = if is_undecided(notice.why_untied) { "unclear" } else { result_in_words(notice.result) };
    let code = in_parentheses(&notice.code);
    let read_at = notice.changed_at.map_or_default(|time| format!(" (read at {time})"));
    let says = match (&notice.change, notice.job) {
        (Some(ReadingChange::Row { .. }), None) => format!("matches no job now, and does not count{read_at}"),
        (Some(change), _) => change_in_words(change) + &read_at,
        (None, Some(_)) => format!("{result}{code}"),
        (None, None) => format!("{result}{code}, in part {}", notice.part),
    };
    (subject_in_words(notice.about, notice.key.as_deref()), says)
}

fn change_in_words(change: &ReadingChange) -> String {
    match change {
        ReadingChange::Row { earlier, later, was_taken_again } => {
            let again = match (earlier, was_taken_again) {
                (_, true) => "; a later file has it too, so the partner may have it twice",
                (Some(AnswerResult::Refused), false) => {
                    "; any retry of the row is withdrawn, and any write-off remains"
                }
                _ => "",
            };
            let [earlier, later] = [earlier, later].map(|result| result.map_or("not named", result_in_words));
            format!("was {earlier}, and is now {later}{again}")
        }
        ReadingChange::File { earlier, later } => {
            let [earlier, later] =
                [earlier, later].map(|one| one.as_ref().map_or_else(|| "not named".to_owned(), reading_in_words));
            format!("before: {earlier}; now: {later}")
        }
        ReadingChange::Unreadable { problem } => format!(
            "cannot be read now, so its first reading still counts: {}",
            problem.as_deref().unwrap_or("the reader does not recognize it as an answer")
        ),
    }
}

fn reading_in_words(reading: &FileReading) -> String {
    let counts = reading.counts;
    let counts = [
        (counts.total, "in total"),
        (counts.accepted, "accepted"),
        (counts.pending, "pending"),
        (counts.refused, "refused"),
    ];
    let accepts_unnamed_rows = reading.accepts_unnamed_rows || reading.result == Some(AnswerResult::PartlyAccepted);
    let words = [
        reading.result.map(|result| result_in_words(result).to_owned()),
        (reading.accepted_rows > 0).then(|| format!("{} listed as accepted", counted(reading.accepted_rows, "row"))),
        (accepts_unnamed_rows && !reading.is_incomplete).then(|| "unnamed rows accepted".to_owned()),
        reading.is_incomplete.then(|| "only partly read".to_owned()),
    ];
    let counts = counts.map(|(count, what)| count.map(|count| format!("a count of {} {what}", grouped(count))));
    words
        .into_iter()
        .chain(counts)
        .flatten()
        .reduce(|all, next| format!("{all}, {next}"))
        .unwrap_or_else(|| "results for individual rows only".to_owned())
}

fn subject_in_words(about: VerdictSubject, key: Option<&[String]>) -> String {
    let key = key.map_or_else(|| "(no longer kept)".to_owned(), |key| key.join(", "));
    match about {
        VerdictSubject::File => "the whole file".to_owned(),
        VerdictSubject::Group => format!("the group {key}"),
        VerdictSubject::Row => key,
    }
}

/// What speaks against the partner's verdict on a row.
pub(crate) fn doubts_about(verdict: &RowVerdict) -> impl Iterator<Item = &'static str> + use<> {
    let doubts = [
        (verdict.is_disputed, "also accepted"),
        (verdict.decision == Some(RefusalDecision::Delivered), "delivered in another file"),
        (verdict.is_unknown, "no row of the file has this id"),
    ];
    doubts.into_iter().filter_map(|(applies, words)| applies.then_some(words))
}
