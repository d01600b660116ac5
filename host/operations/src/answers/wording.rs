//! Puts an answer, its parts and its records into words.

use waybill_rules::answers::AnswerResult;
use waybill_store::answers::notices::{AnswerNotice, FileReading, ReadingChange};
use waybill_store::answers::read::{AnswerPart, AnswerState, FetchedAnswer, RowVerdict, VerdictSubject, WhyUntied};

use crate::standing::result_in_words;
use crate::words::{bounded, counted, grouped, sentence, stopped};

/// The most characters that are quoted from a partner or a person.
pub(super) const WORDS: usize = 200;

/// How an answer stands, in whole sentences.
pub fn state_in_words(answer: &FetchedAnswer) -> String {
    let own = match (answer.state, answer.untied_parts, answer.part_count) {
        (AnswerState::Reading, ..) => "It is being read.".to_owned(),
        (AnswerState::OtherKind, ..) if answer.bytes.is_none() => "It was not fetched.".to_owned(),
        (AnswerState::OtherKind, ..) => "It is another kind of message, and no answer.".to_owned(),
        (AnswerState::Unreadable, ..) => {
            format!("It cannot be read. {}", sentence(answer.problem.as_deref().unwrap_or("no reason is recorded")))
        }
        (AnswerState::Read, ..) if answer.odd_records > 0 => {
            format!("It has {} that the reader skipped or did not understand.", counted(answer.odd_records, "record"))
        }
        (AnswerState::Read, _, 0) => "It says nothing about any delivery.".to_owned(),
        (AnswerState::Read, 0, 1) => "It is tied to its job.".to_owned(),
        (AnswerState::Read, 0, all) => format!("All its {} parts are tied.", grouped(all)),
        (AnswerState::Read, _, 1) => "It is tied to no job.".to_owned(),
        (AnswerState::Read, untied, all) => {
            format!("It has {}, with {} tied to no job.", counted(all, "part"), grouped(untied))
        }
    };
    let own = match answer.differences {
        0 => own,
        count => format!("{own} A changed reader has read it again, with {}.", counted(count, "difference")),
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
        let code = part.code.as_ref().map(|code| format!(" ({})", bounded(code, WORDS))).unwrap_or_default();
        format!("{}{code}", result_in_words(result))
    });
    let of_rows = match (part.named_rows, part.refused_rows) {
        (0, _) => None,
        (records, _) if is_undecided(part.why_untied) => Some(counted(records, "record")),
        (_, refused) if part.refused_groups > 0 => {
            let rows = refused.saturating_sub(part.refused_groups);
            let beside = if rows == 0 { String::new() } else { format!(" and {}", counted(rows, "single row")) };
            Some(format!("{} of rows{beside} refused", counted(part.refused_groups, "group")))
        }
        (named, refused) if named == refused => Some(format!("{} refused", counted(refused, "row"))),
        (named, refused) => Some(format!("{} named, {} refused", counted(named, "row"), grouped(refused))),
    };
    of_file
        .into_iter()
        .chain(of_rows)
        .chain((part.notices > 0).then(|| counted(part.notices, "notice")))
        .reduce(|first, next| format!("{first}, {next}"))
        .unwrap_or("no decision".to_owned())
}

/// How a part was tied, or why it is not, in a sentence.
pub fn part_in_words(part: &AnswerPart) -> String {
    if let Some((by, why)) = part.decided_by.as_ref().zip(part.decided_because.as_ref()) {
        return stopped(&format!("{} tied it: {}", bounded(by, WORDS), bounded(why, WORDS)));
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
    format!("It is tied by {what}.")
}

fn why_untied(part: &AnswerPart) -> String {
    let key = |place: usize| part.fitting_keys.get(place).map(|key| format!(" ({key})")).unwrap_or_default();
    let jobs = part.fitting_jobs.iter().enumerate().map(|(place, job)| format!("job {job}{}", key(place)));
    let jobs = jobs.collect::<Vec<_>>().join(", ");
    match part.why_untied {
        Some(WhyUntied::FitsSeveral) if part.fitting_jobs.len() == 1 => {
            format!(
                "It fits {jobs}, but its numbers or labels stood for other rows in the file that this job replaces."
            )
        }
        Some(WhyUntied::FitsSeveral) => format!("It fits several jobs: {jobs}."),
        Some(WhyUntied::Repeated) => {
            format!("It fits {jobs}, but the partner has said the same before, so it may be about an earlier file.")
        }
        Some(WhyUntied::OtherRows) => format!(
            "It fits {jobs}, but that file had none of its rows. It may be about another file, or the partner does not \
             quote the values of the row_key exactly. A line number or another label finds its row only if the builder has \
             reported it, as with the setting row_numbers."
        ),
        Some(WhyUntied::AfterLoss) => format!(
            "It fits {jobs}, but it may be about a later file, which the database has lost in a restore or a failover."
        ),
        Some(WhyUntied::OtherAmount) => format!("It has the identifier of a payment in {jobs}, but another amount, so it may be somebody else's return."),
        Some(WhyUntied::UnprovenReturn) => format!("It has the identifier of a payment in {jobs}, but nothing proves that this payment has come back."),
        Some(WhyUntied::Unclear) => "It may refuse or return something, so this answer accepts no row that it does not name.".to_owned(),
        Some(WhyUntied::Skipped) => "The reader's settings skip it, but it names one of our rows. If its word refuses nothing, add that to `accepted` under [answers] in partner.toml.".to_owned(),
        Some(WhyUntied::NamesNothing) => "It names no delivery.".to_owned(),
        Some(WhyUntied::FitsNone) | None => "It fits no file that had been sent by then.".to_owned(),
    }
}

/// What a verdict is about, and what it says.
pub fn verdict_in_words(verdict: &RowVerdict) -> (String, String) {
    let subject = subject_in_words(verdict.about, verdict.key.as_deref());
    let subject = match verdict.row_key.as_deref() {
        None | Some([]) => subject,
        Some(key) => format!("{subject} (key {})", key.join(", ")),
    };
    let remarks = [(verdict.is_disputed, ", but also accepted"), (verdict.is_released, ", released")];
    let remarks: String = remarks.into_iter().filter_map(|(applies, words)| applies.then_some(words)).collect();
    (subject, format!("{} ({}){remarks}", result_in_words(verdict.result), bounded(&verdict.code, WORDS)))
}

/// How to find the keys of refused rows that the partner names only by a number or another label.
pub fn advice_on_keys(verdicts: &[RowVerdict]) -> Option<&'static str> {
    verdicts.iter().any(|one| one.row_key.as_ref().is_some_and(Vec::is_empty)).then_some(
        "To see the keys of these rows here, run `waybill partner balance DESTINATION`. It finds those that the query still returns.",
    )
}

/// True of records that must not be called refusals before a person has decided so.
const fn is_undecided(why: Option<WhyUntied>) -> bool {
    matches!(why, Some(WhyUntied::Unclear | WhyUntied::Skipped | WhyUntied::OtherAmount | WhyUntied::UnprovenReturn))
}

/// What a record that needs a person is about, and what it says.
pub fn notice_in_words(notice: &AnswerNotice) -> (String, String) {
    let result = if is_undecided(notice.why_untied) { "unclear" } else { result_in_words(notice.result) };
    let code = if notice.code.is_empty() { String::new() } else { format!(" ({})", bounded(&notice.code, WORDS)) };
    let read_at = notice.changed_at.map(|time| format!(" (read at {time})")).unwrap_or_default();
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
                (Some(AnswerResult::Refused), false) => "; any retry of it is taken back, and any write-off stays",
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
            problem.as_deref().unwrap_or("the reader takes it for another kind of message")
        ),
    }
}

fn reading_in_words(reading: &FileReading) -> String {
    let counts = reading.counts;
    let counts = [
        (counts.total, "in all"),
        (counts.accepted, "accepted"),
        (counts.pending, "pending"),
        (counts.refused, "refused"),
    ];
    let accepts_unnamed_rows = reading.accepts_unnamed_rows || reading.result == Some(AnswerResult::PartlyAccepted);
    let words = [
        reading.result.map(|result| result_in_words(result).to_owned()),
        (reading.accepted_rows > 0).then(|| format!("{} accepted by name", counted(reading.accepted_rows, "row"))),
        (accepts_unnamed_rows && !reading.is_incomplete).then(|| "unnamed rows accepted".to_owned()),
        reading.is_incomplete.then(|| "not wholly read".to_owned()),
    ];
    let counts = counts.map(|(count, what)| count.map(|count| format!("a count of {} {what}", grouped(count))));
    words
        .into_iter()
        .chain(counts)
        .flatten()
        .reduce(|all, next| format!("{all}, {next}"))
        .unwrap_or_else(|| "only single rows named".to_owned())
}

fn subject_in_words(about: VerdictSubject, key: Option<&[String]>) -> String {
    let key = key.map_or_else(|| "(no longer kept)".to_owned(), |key| key.join(", "));
    match about {
        VerdictSubject::File => "the whole file".to_owned(),
        VerdictSubject::Group => format!("the group {key}"),
        VerdictSubject::Row => key,
    }
}
