//! Lets a person upload an answer file, or record by hand what the partner has answered.

use futures::StreamExt as _;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;
use uuid::Uuid;
use waybill_rules::answers::{AnswerResult, AnswerRules, MOST_REASON_CHARACTERS};
use waybill_rules::ids::{DestinationId, TenantId};
use waybill_rules::policy::Upload;
use waybill_store::Pool;
use waybill_store::answers::adding::{self, AddOutcome, NamedAnswer, NewAnswer, RefusedRow};
use waybill_uploads::{Content, UploadError, Uploads};

use crate::actions::action::JobRef;
use crate::actions::message::Message;
use crate::answers::standing::{Standings, sentences};
use crate::error::{OperationError, RefusalKind};
use crate::text::ids;
use crate::text::words::bounded;
use crate::{jobs, rows};

/// The name of an answer that a person has recorded. Its content is what they stated.
const STATEMENT: &str = "statement.json";
const LONGEST_NAME: usize = 255;

/// Who adds an answer, and why.
pub struct AnswerAddition<'a> {
    pub pool: &'a Pool,
    pub uploads: &'a Uploads,
    pub by: &'a str,
    pub reason: &'a str,
    /// The id or id prefix of the unreadable answer that it replaces.
    pub stands_for: Option<&'a str>,
}

/// What the partner has said of one file.
pub struct StatedAnswer<'a> {
    pub result: Option<AnswerResult>,
    pub refused: &'a [String],
    pub key_file: Option<&'a str>,
    pub their_reason: Option<&'a str>,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct AddedAnswer {
    pub answer: Uuid,
    /// The checksum of its content.
    pub sha256: String,
    /// False if the destination had this answer already.
    pub is_new: bool,
}

impl AnswerAddition<'_> {
    /// Stores a file for a host to read.
    pub async fn hand_in(
        &self,
        destination: Uuid,
        file_name: Option<&str>,
        content: Content,
    ) -> Result<AddedAnswer, OperationError> {
        let readers = AnswerRules::from_stored(&adding::active_rules(self.pool, destination).await?)?;
        let Some(most_bytes) = readers.iter().map(|reader| reader.most_bytes).max() else {
            let why = "No reader is configured for this partner's answers. Record what the file says with `waybill \
                 answer add --job`.";
            return Err(refusal("NoReader", why));
        };
        let original = self.original(destination).await?;
        let name = match &original {
            Some(original) => original.name.clone(),
            None => name_in_folder(&readers, file_name.unwrap_or("answer"))?,
        };
        let upload = self.store(content, most_bytes).await?;
        let answer = self.new_answer(destination, &name, &upload, original.as_ref());
        added(adding::hand_in(self.pool, &answer).await?, &upload, &[])
    }

    /// Records an answer that a person states, which takes effect at once. Also returns the job's resulting status, in
    /// sentences.
    pub async fn record(&self, job: JobRef, stated: StatedAnswer<'_>) -> Result<(AddedAnswer, String), OperationError> {
        let destination = jobs::find(self.pool, job).await?.destination;
        stated.check()?;
        let original = self.original(destination).await?;
        let refused = self.refused_rows(job, destination, &stated).await?;
        let keys: Vec<_> = refused.iter().map(|row| &row.words).collect();
        let text =
            json!({ "job": job.id, "result": stated.result, "refused": keys, "their_reason": stated.their_reason });
        let stream = futures::stream::iter([Ok(format!("{text}\n").into())]).boxed();
        let upload = self.store(Content { announced_bytes: None, stream }, u64::MAX).await?;
        let answer = self.new_answer(destination, STATEMENT, &upload, original.as_ref());
        let outcome = adding::record(self.pool, &answer, job.id, stated.result, stated.their_reason, &refused).await?;
        let answer = added(outcome, &upload, &refused)?;
        // The answer is written, so a failure to read must not look like a refusal.
        let standing = Standings::read(self.pool, &[job.id]).await.ok().and_then(|standings| standings.of(job.id));
        Ok((answer, standing.map_or("See the job's explanation for its status.".to_owned(), |one| sentences(&one))))
    }

    async fn refused_rows(
        &self,
        job: JobRef,
        destination: Uuid,
        stated: &StatedAnswer<'_>,
    ) -> Result<Vec<RefusedRow>, OperationError> {
        if !stated.names_rows() {
            return Ok(Vec::new());
        }
        let Some(query) = adding::answered_query(self.pool, job.id).await? else {
            let why = "This job has no rows in the ledger, which requires a `row_key`. Record the result partly_accepted \
                 without keys.";
            return Err(refusal("NoRowsOnRecord", why));
        };
        let record =
            rows::active_ledger(self.pool, TenantId(job.tenant), DestinationId(destination), Some(&query)).await?;
        let named = rows::named_rows(self.pool, &record, stated.refused, stated.key_file).await?;
        Ok(named.into_iter().map(|(words, digest)| RefusedRow { digest, words }).collect())
    }

    async fn original(&self, destination: Uuid) -> Result<Option<NamedAnswer>, OperationError> {
        let Some(typed) = self.stands_for else { return Ok(None) };
        let found = adding::names(self.pool, destination, &ids::range(typed)?).await?;
        let id = ids::choose(typed, found.iter().map(|one| one.id))?;
        found.into_iter().find(|one| Some(one.id) == id).map(Some).ok_or_else(|| {
            let text =
                format!("this destination has no answer with the id {typed}; `waybill answer list` shows the answers");
            OperationError::not_found("NoSuchAnswer", Message::new(text))
        })
    }

    /// Stores the content. If no answer ends up referring to it, the sweep removes it again.
    async fn store(&self, content: Content, most_bytes: u64) -> Result<Upload, OperationError> {
        Box::pin(self.uploads.receive(self.pool, Uuid::new_v4(), content, most_bytes)).await.map_err(|error| {
            let (kind, code, why) = match error {
                UploadError::Store(error) => return error.into(),
                UploadError::TooLarge(most) => {
                    let why =
                        format!("the file has more than {} MiB (most_mib under [answers] in partner.toml)", most >> 20);
                    (RefusalKind::Invalid, "TooLarge", why)
                }
                UploadError::Cut(_) => (RefusalKind::Invalid, "Incomplete", error.to_string()),
                _ => (RefusalKind::Unavailable, "Unavailable", error.to_string()),
            };
            OperationError::refused(kind, code, Message::new(format!("{why}; nothing was added")))
        })
    }

    fn new_answer<'a>(
        &'a self,
        destination: Uuid,
        name: &'a str,
        upload: &Upload,
        original: Option<&NamedAnswer>,
    ) -> NewAnswer<'a> {
        NewAnswer {
            destination_id: destination,
            name,
            upload_id: upload.id,
            added_by: self.by,
            added_because: self.reason,
            stands_for: original.map(|one| one.id),
        }
    }
}

impl StatedAnswer<'_> {
    const fn names_rows(&self) -> bool {
        !self.refused.is_empty() || self.key_file.is_some()
    }

    fn check(&self) -> Result<(), OperationError> {
        let is_unfit = |text: &str| text.chars().count() > MOST_REASON_CHARACTERS || text.contains(char::is_control);
        let why = match self.result {
            None if !self.names_rows() => "give the file's result, or the keys of refused rows".to_owned(),
            Some(AnswerResult::Refused | AnswerResult::Accepted) if self.names_rows() => {
                "that result applies to the whole file; if the partner accepted all but these rows, use \
                 partly_accepted"
                    .to_owned()
            }
            _ if self.their_reason.is_some_and(is_unfit) => {
                format!("the partner's reason must be one line of at most {MOST_REASON_CHARACTERS} characters")
            }
            _ => return Ok(()),
        };
        Err(OperationError::invalid(why))
    }
}

/// The name that the file would have had on the partner's server. That name selects its reader, and may identify the
/// delivery.
fn name_in_folder(readers: &[AnswerRules], given: &str) -> Result<String, OperationError> {
    let name = given.rsplit(['/', '\\']).next().unwrap_or_default();
    if name.trim().is_empty() || name.chars().count() > LONGEST_NAME || name.contains(char::is_control) {
        return Err(OperationError::invalid(format!(
            "the file's name must be one line of at most {LONGEST_NAME} characters"
        )));
    }
    let mut fitting: Vec<_> = readers
        .iter()
        .filter_map(|reader| {
            let whole = format!("{}/{name}", reader.name.folder()).trim_start_matches('/').to_owned();
            reader.name.matches(&whole).then_some(whole)
        })
        .collect();
    fitting.dedup();
    // If the name fits several folders, leave the folder out, so that each reader tries the file.
    Ok(fitting.pop().filter(|_| fitting.is_empty()).unwrap_or_else(|| name.to_owned()))
}

fn added(outcome: AddOutcome, upload: &Upload, refused: &[RefusedRow]) -> Result<AddedAnswer, OperationError> {
    let sha256 = upload.sha256.to_string();
    match outcome {
        AddOutcome::Added { answer } => Ok(AddedAnswer { answer, sha256, is_new: true }),
        AddOutcome::AlreadyAdded { answer } => Ok(AddedAnswer { answer, sha256, is_new: false }),
        AddOutcome::Held => Err(refusal(
            "Held",
            "The database was restored, and may lack the job. Run `waybill database recover` first.",
        )),
        AddOutcome::AlreadyRead => Err(refusal(
            "AlreadyRead",
            "That answer was read successfully, so it cannot be replaced. If it matches no job, use `waybill \
                 answer tie`.",
        )),
        AddOutcome::NotSentBefore => Err(refusal(
            "NotSentBefore",
            "The partner cannot have had that job's file when they answered. Check that you named the right job.",
        )),
        AddOutcome::NotInFile { stranger } => {
            let key = refused.iter().find(|row| row.digest == stranger).map(|row| row.words.join(", "));
            let key = bounded(&key.unwrap_or_default(), 200);
            Err(refusal(
                "NotInFile",
                &format!("The ledger has no row with the key {key} in that job's file. {}", rows::SPELLING),
            ))
        }
    }
}

fn refusal(code: &'static str, why: &str) -> OperationError {
    OperationError::conflict(code, Message::new(format!("{why} Nothing was added.")))
}
