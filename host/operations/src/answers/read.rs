//! One answer, the answers to a job, and the rows that they have not accepted.

use futures::StreamExt as _;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_store::Pool;
use waybill_store::answers::notices::{self, AnswerNotice};
use waybill_store::answers::read::{self, AnswerPart, FetchedAnswer};
use waybill_store::answers::summaries::Standing;
use waybill_uploads::Uploads;

use super::wording::{WORDS, state_in_words};
use crate::actions::action::JobRef;
use crate::actions::message::Message;
use crate::answers::standing::{Standings, sentences};
use crate::error::OperationError;
use crate::jobs;
use crate::jobs::kept::{self, Download};
use crate::text::ids;
use crate::text::words::bounded;

/// The most parts of an answer, or answers to a job, that are listed.
const MOST_LISTED: u16 = 500;
/// The most bytes of a converted text that are shown without a download.
const SHOWN_BYTES: usize = 64 << 10;
const SHOWN_LINES: usize = 20;
const SHOWN_CHARACTERS: usize = 400;

/// An answer with its parts.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct AnswerDetails {
    #[serde(flatten)]
    pub answer: FetchedAnswer,
    /// Its status, in words.
    pub sentence: String,
    /// At most 500. Those that are not matched come first.
    pub parts: Vec<AnswerPart>,
}

/// What the partner has answered to a job, or to all files of its set.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct AnswersOfJob {
    #[serde(flatten)]
    pub job: JobRef,
    /// Null if no reader reads this partner's answers, or if the file has not been sent.
    pub standing: Option<Standing>,
    /// The overall result, in words.
    pub sentence: String,
    /// The parts of answers that are matched to it: the oldest first, and at most 500.
    pub answers: Vec<AnswerPart>,
    /// The parts that may be about it, such as possible returns, and wait for a person to match or dismiss them.
    #[serde(default)]
    pub unmatched: Vec<AnswerPart>,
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
    let none =
        "No answer is recorded or expected. Only answers that a reader processed or a person added are listed here.";
    let parts = read::parts(pool, None, &standings.files(job.id), MOST_LISTED).await?;
    let (answers, unmatched) = parts.into_iter().partition(|part| part.job.is_some());
    Ok(AnswersOfJob {
        job,
        sentence: standing.as_ref().map_or_else(|| none.to_owned(), sentences),
        standing,
        answers,
        unmatched,
    })
}

/// The notices of an answer, or of one of its parts.
pub async fn notices(
    pool: &Pool,
    tenant: Uuid,
    typed: &str,
    part: Option<u32>,
    all: bool,
    skip: u32,
    most: u16,
) -> Result<Vec<AnswerNotice>, OperationError> {
    Ok(notices::list(pool, find(pool, tenant, typed).await?.answer, part, all, skip, most).await?)
}

/// The file as it was fetched, or the text into which its reader has converted it.
pub async fn download(
    pool: &Pool,
    uploads: &Uploads,
    tenant: Uuid,
    typed: &str,
    as_text: bool,
) -> Result<Download, OperationError> {
    let FetchedAnswer { answer, name, .. } = find(pool, tenant, typed).await?;
    let Some(stored) = read::content(pool, answer, as_text).await? else {
        let name = bounded(&name, WORDS);
        let text = if as_text {
            format!("No text version of {name} is stored: the reader did not produce one, or the answer is encrypted.")
        } else {
            format!("The content of {name} is not kept.")
        };
        return Err(OperationError::conflict("NotKept", Message::new(text)));
    };
    let name = if as_text { name + ".txt" } else { name };
    Ok(Download { content: kept::open(pool, uploads, &name, &stored).await?, name, sha256: stored.sha256 })
}

/// The beginning of a converted text, in lines that are safe to print. The last one is `…` unless that is all of it.
pub async fn first_lines(Download { mut content, .. }: Download) -> Vec<String> {
    let mut bytes = Vec::new();
    while bytes.len() < SHOWN_BYTES
        && let Some(Ok(chunk)) = content.stream.next().await
    {
        bytes.extend(chunk.iter().take(SHOWN_BYTES - bytes.len()));
    }
    let text = String::from_utf8_lossy(&bytes);
    let has_more = content.announced_bytes > Some(bytes.len() as u64) || text.lines().count() > SHOWN_LINES;
    let lines = text.lines().take(SHOWN_LINES).chain(has_more.then_some("…"));
    lines.map(|line| bounded(&line.replace('\t', " | "), SHOWN_CHARACTERS)).collect()
}
