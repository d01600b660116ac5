//! One answer, the answers to a job, and the rows that they have not accepted.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_store::Pool;
use waybill_store::answers::notices::{self, AnswerNotice};
use waybill_store::answers::read::{
    self, AnswerPart, AnswerState, FetchedAnswer, RowVerdict, VerdictSubject, WhyUntied,
};
use waybill_store::answers::summaries::Standing;
use waybill_uploads::Uploads;

use crate::action::JobRef;
use crate::error::OperationError;
use crate::jobs::kept::{self, Download};
use crate::message::Message;
use crate::standing::{Standings, result_in_words, sentences};
use crate::words::{bounded, counted, grouped, sentence, stopped};
use crate::{ids, jobs};

/// The most parts of an answer, or answers to a job, that are listed.
const MOST_LISTED: u16 = 500;
/// The most characters that are quoted from a partner or a person.
const WORDS: usize = 200;

/// An answer with its parts.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct AnswerDetails {
    #[serde(flatten)]
    pub answer: FetchedAnswer,
    /// How it stands, in words.
    pub sentence: String,
    /// At most 500. Those that are not tied come first.
    pub parts: Vec<AnswerPart>,
}

/// What the partner has answered to a job, or to all files of its set.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct AnswersOfJob {
    #[serde(flatten)]
    pub job: JobRef,
    /// Null if no reader reads this partner's answers, or if the file has not left.
    pub standing: Option<Standing>,
    /// The standing in words.
    pub sentence: String,
    /// The parts of answers that are tied to it: the oldest first, and at most 500.
    pub answers: Vec<AnswerPart>,
}

/// The tenant's answer whose id begins with `typed`.
pub(super) async fn find(pool: &Pool, tenant: Uuid, typed: &str) -> Result<FetchedAnswer, OperationError> {
    let found = match ids::range(typed) {
        Ok(range) => read::with_id_in(pool, tenant, None, &range).await?,
        Err(_) => Vec::new(),
    };
    let id = if found.is_empty() { None } else { ids::choose(typed, found.iter().map(|one| one.answer))? };
    found.into_iter().find(|one| Some(one.answer) == id).ok_or_else(|| {
        let text = format!("there is no answer with the id {typed}; `waybill answer list` shows the answers");
        OperationError::not_found("NoSuchAnswer", Message::new(text))
    })
}

pub async fn show(pool: &Pool, tenant: Uuid, typed: &str) -> Result<AnswerDetails, OperationError> {
    let answer = find(pool, tenant, typed).await?;
    let parts = read::parts(pool, Some(answer.answer), &[], MOST_LISTED).await?;
    Ok(AnswerDetails { sentence: state_in_words(&answer), answer, parts })
}

pub async fn of_job(pool: &Pool, job: JobRef) -> Result<AnswersOfJob, OperationError> {
    jobs::find(pool, job).await?;
    let standings = Standings::read(pool, &[job.id]).await?;
    let standing = standings.of(job.id);
    let none = "No answer is on record, and none is awaited. Only what a reader has read, or a person has added, is listed here.";
    Ok(AnswersOfJob {
        job,
        sentence: standing.as_ref().map_or_else(|| none.to_owned(), sentences),
        standing,
        answers: read::parts(pool, None, &standings.files(job.id), MOST_LISTED).await?,
    })
}

/// The rows of a job or its set that the answers name and have not accepted.
pub async fn refused_rows(pool: &Pool, job: JobRef, skip: u32, most: u16) -> Result<Vec<RowVerdict>, OperationError> {
    jobs::find(pool, job).await?;
    let files = Standings::read(pool, &[job.id]).await?.files(job.id);
    Ok(read::not_accepted(pool, &files, skip, most).await?)
}

/// The notices of an answer, or of one of its parts.
pub async fn notices(
    pool: &Pool,
    tenant: Uuid,
    typed: &str,
    part: Option<u32>,
    skip: u32,
    most: u16,
) -> Result<Vec<AnswerNotice>, OperationError> {
    Ok(notices::list(pool, find(pool, tenant, typed).await?.answer, part, skip, most).await?)
}

/// The file as it was fetched.
pub async fn download(pool: &Pool, uploads: &Uploads, tenant: Uuid, typed: &str) -> Result<Download, OperationError> {
    let FetchedAnswer { answer, name, .. } = find(pool, tenant, typed).await?;
    let Some(stored) = read::content(pool, answer).await? else {
        let text = format!("The content of {} is not kept.", bounded(&name, WORDS));
        return Err(OperationError::conflict("NotKept", Message::new(text)));
    };
    Ok(Download { content: kept::open(pool, uploads, &name, &stored).await?, name, sha256: stored.sha256 })
}

/// How an answer stands, in whole sentences.
pub fn state_in_words(answer: &FetchedAnswer) -> String {
    let own = match (answer.state, answer.untied_parts, answer.part_count) {
        (AnswerState::Reading, ..) => "It is being read.".to_owned(),
        (AnswerState::OtherKind, ..) if answer.bytes.is_none() => "It was not fetched.".to_owned(),
        (AnswerState::OtherKind, ..) => "It is another kind of message, and no answer.".to_owned(),
        (AnswerState::Unreadable, ..) => {
            format!("It cannot be read. {}", sentence(answer.problem.as_deref().unwrap_or("no reason is recorded")))
        }
        (AnswerState::Read, _, 0) => "It says nothing about any delivery.".to_owned(),
        (AnswerState::Read, 0, 1) => "It is tied to its job.".to_owned(),
        (AnswerState::Read, 0, all) => format!("All its {} parts are tied.", grouped(all)),
        (AnswerState::Read, _, 1) => "It is tied to no job.".to_owned(),
        (AnswerState::Read, untied, all) => {
            format!("It has {}, with {} tied to no job.", counted(all, "part"), grouped(untied))
        }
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
    let jobs = part.fitting_jobs.iter().map(|job| format!("job {job}")).collect::<Vec<_>>().join(", ");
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
        Some(WhyUntied::NamesNothing) => "It names no delivery.".to_owned(),
        Some(WhyUntied::FitsNone) | None => "It fits no file that had been sent by then.".to_owned(),
    }
}

/// What a verdict is about, and what it says.
pub fn verdict_in_words(verdict: &RowVerdict) -> (String, String) {
    let subject = subject_in_words(verdict.about, verdict.key.as_deref());
    let remarks = [(verdict.is_disputed, ", but also accepted"), (verdict.is_released, ", released")];
    let remarks: String = remarks.into_iter().filter_map(|(applies, words)| applies.then_some(words)).collect();
    (subject, format!("{} ({}){remarks}", result_in_words(verdict.result), bounded(&verdict.code, WORDS)))
}

/// What a notice is about, and what it says.
pub fn notice_in_words(notice: &AnswerNotice) -> (String, String) {
    let says = format!("{} ({})", result_in_words(notice.result), bounded(&notice.code, WORDS));
    (subject_in_words(notice.about, notice.key.as_deref()), says)
}

fn subject_in_words(about: VerdictSubject, key: Option<&[String]>) -> String {
    let key = key.map_or_else(|| "(no longer kept)".to_owned(), |key| key.join(", "));
    match about {
        VerdictSubject::File => "the whole file".to_owned(),
        VerdictSubject::Group => format!("the group {key}"),
        VerdictSubject::Row => key,
    }
}
