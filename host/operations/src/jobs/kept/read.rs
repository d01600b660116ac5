//! Reads the content of kept files: a whole file for download, or the first rows and lines of each for a preview.

use std::collections::BTreeMap;

use futures::{StreamExt as _, TryStreamExt as _};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use waybill_rules::ids::{DestinationId, TenantId};
use waybill_rules::job::facts::Sha256;
use waybill_rules::job::model::Job;
use waybill_rules::job::status::Status;
use waybill_rules::keeping::{KeptFile, RowTable, Upload};
use waybill_rules::rows::RowRules;
use waybill_store::{self as store, Pool};
use waybill_uploads::{Content, UploadError, Uploads};

use super::changes::RowChanges;
use super::comparison::Comparison;
use super::excerpt::{self, Excerpt};
use super::list::chosen;
use super::payment_terms::PaymentTerms;
use super::summary::name_of_clear_text;
use crate::actions::action::{Input, JobRef};
use crate::actions::message::Message;
use crate::error::{OperationError, RefusalKind};
use crate::text::words::{at, counted, grouped};

/// The most files of a set that one preview shows.
const MOST_PREVIEWS: usize = 20;

const NO_CLEAR_TEXT: &str = "No unencrypted copy is stored. To store one for future files, set `keep_clear_text = true` under \
     [destination.rules]. Anyone with the role downloader can then read it.";

/// A kept file on its way to a person.
pub struct Download {
    pub name: String,
    pub sha256: Sha256,
    pub content: Content,
}

pub async fn download(
    pool: &Pool,
    uploads: &Uploads,
    job: JobRef,
    file: Option<&str>,
    clear_text: bool,
) -> Result<Download, OperationError> {
    let (_, files) = chosen(pool, job, file).await?;
    let [kept] = &files[..] else {
        let message = Message::new(format!("The delivery is a set of {} files. Name one with ", files.len()));
        return Err(OperationError::conflict("SeveralFiles", message.input(Input::FileOfSet).text(".")));
    };
    let (name, stored) = match (&kept.clear_text, clear_text) {
        (Some(clear), true) => (name_of_clear_text(&kept.name), clear),
        (None, true) if kept.is_encrypted => {
            let text = format!("{} is encrypted. {NO_CLEAR_TEXT}", kept.name);
            return Err(OperationError::conflict("NoClearText", Message::new(text)));
        }
        (None, true) | (_, false) => (kept.name.clone(), &kept.content),
    };
    Ok(Download { content: open(pool, uploads, &name, stored).await?, name, sha256: stored.sha256 })
}

#[derive(Debug)]
pub struct PreviewRequest {
    pub file: Option<String>,
    pub lines: usize,
    /// The most rows of each query.
    pub rows: usize,
    /// The name of an encoding, in place of the one that is detected.
    pub encoding: Option<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Previews {
    /// The job that has these files.
    #[serde(flatten)]
    pub job: JobRef,
    /// At most 20 files of a set.
    pub files: Vec<FilePreview>,
    /// How many files of the set are not shown.
    pub left_out: usize,
    /// The rows from which exactly this file or set was built. They are kept only of a file that needs an approval, and of an
    /// encrypted one only under `keep_clear_text`.
    #[serde(default)]
    pub tables: Vec<RowTable>,
    /// For each query that names an `amount`, that column.
    #[serde(default)]
    pub amount_columns: BTreeMap<String, String>,
    /// Present while it awaits an approval.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub comparison: Option<Comparison>,
    /// While it awaits an approval: how its rows differ from those of refused files, as far as both are kept.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<RowChanges>,
}

impl Previews {
    /// Sentences that say which accounts pay, and when. They are empty unless the files have a known payment format.
    pub fn payment_terms(&self) -> Vec<String> {
        let mut sentences = Vec::new();
        for sentence in self.files.iter().flat_map(|file| &file.payment_terms).map(PaymentTerms::in_words) {
            if !sentences.contains(&sentence) {
                sentences.push(sentence);
            }
        }
        if !sentences.is_empty() && (self.left_out > 0 || self.files.iter().any(|file| file.may_have_other_terms)) {
            sentences.push("This is read from the first payments only.".to_owned());
        }
        sentences
    }
}

/// Such as `The first 20 of 89 rows of the query payments`.
pub fn caption(table: &RowTable) -> String {
    let listed = table.rows.len() as u64;
    let first = if listed < table.total { format!("The first {} of ", grouped(listed)) } else { String::new() };
    let is_default = table.query == crate::text::titles::DEFAULT_QUERY;
    let query = if is_default { String::new() } else { format!(" of the query {}", table.query) };
    format!("{first}{}{query}", counted(table.total, "row"))
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct FilePreview {
    pub name: String,
    pub rows: Option<u64>,
    /// The size and the checksum are those of the file as it is sent.
    pub bytes: u64,
    pub sha256: String,
    /// The first lines, each cut after 1000 characters. Null if the content is encrypted, or is not text.
    pub lines: Option<Vec<String>>,
    /// The content goes on after these lines.
    pub has_more: bool,
    /// Sentences about what the lines do and do not show.
    pub notes: Vec<String>,
    /// The paying accounts and dates of a pain.001 or NACHA file.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub payment_terms: Vec<PaymentTerms>,
    /// Only the start of the file was searched for them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_have_other_terms: bool,
}

impl FilePreview {
    /// For example `2 rows, 28 bytes`.
    pub fn size(&self) -> String {
        self.rows.iter().fold(counted(self.bytes, "byte"), |bytes, rows| format!("{}, {bytes}", counted(*rows, "row")))
    }
}

pub async fn preview(
    pool: &Pool,
    uploads: &Uploads,
    job: JobRef,
    request: PreviewRequest,
) -> Result<Previews, OperationError> {
    let (job, kept) = chosen(pool, job, request.file.as_deref()).await?;
    let terms = store::registered_terms(pool, TenantId(job.tenant), DestinationId(job.destination)).await?;
    let of_bundle = terms.as_ref().and_then(|terms| terms.manifest.pointer("/options/encoding")?.as_str());
    let encoding = excerpt::encoding(request.encoding.as_deref(), of_bundle).map_err(OperationError::invalid)?;
    let mut files = Vec::new();
    for one in kept.iter().take(MOST_PREVIEWS) {
        let Excerpt { lines, has_more, notes, payment_terms, may_have_other_terms } =
            excerpt(pool, uploads, one, request.lines, encoding).await?;
        let (name, Upload { bytes, sha256, .. }) = (one.name.clone(), &one.content);
        files.push(FilePreview {
            name,
            rows: one.rows,
            bytes: *bytes,
            sha256: sha256.to_string(),
            lines,
            has_more,
            notes,
            payment_terms,
            may_have_other_terms,
        });
    }
    // The rows and the total of a set belong to all its files together.
    let whole = kept.last().filter(|_| request.file.is_none());
    let mut tables = match whole.and_then(|last| last.row_tables.as_ref()).filter(|stored| !stored.removed) {
        Some(stored) => row_tables(pool, uploads, stored).await?,
        None => Vec::new(),
    };
    let waits = job.status == Status::Queued && whole.is_some_and(|last| last.awaits_approval);
    let comparison = if waits { Some(Comparison::read(pool, &job).await?) } else { None };
    let rules = terms.as_ref().map(|terms| RowRules::from_stored(&terms.rules)).transpose()?.unwrap_or_default();
    let mut changes =
        if waits { changes_since_refusals(pool, uploads, &job, &tables, &rules).await? } else { Vec::new() };
    for one in &mut changes {
        one.rows.truncate(request.rows);
    }
    for table in &mut tables {
        table.rows.truncate(request.rows);
    }
    let amount_columns = rules.queries.into_iter().filter_map(|(name, query)| Some((name, query.amount?))).collect();
    let left_out = kept.len() - files.len();
    Ok(Previews { job: (&job).into(), left_out, files, tables, amount_columns, comparison, changes })
}

async fn changes_since_refusals(
    pool: &Pool,
    uploads: &Uploads,
    job: &Job,
    tables: &[RowTable],
    rules: &RowRules,
) -> Result<Vec<RowChanges>, OperationError> {
    let mut changes = Vec::new();
    for refused in store::kept_files::refused_before(pool, job.id).await? {
        let other_delivery = Some(refused.delivery_key).filter(|key| *key != job.delivery_key);
        for earlier in rows_of_delivery(pool, uploads, refused.id).await? {
            let Some(new) = tables.iter().find(|table| table.query == earlier.query) else { continue };
            let row_key = rules.queries.get(&new.query).map_or_default(|query| query.row_key.as_slice());
            changes.push(RowChanges::between(&earlier, new, row_key, (refused.id, other_delivery.clone())));
        }
    }
    changes.retain(|one| !one.rows.is_empty());
    Ok(changes)
}

/// The rows from which a job's file or set was built, as far as they are kept.
pub(crate) async fn rows_of_delivery(
    pool: &Pool,
    uploads: &Uploads,
    job: uuid::Uuid,
) -> Result<Vec<RowTable>, OperationError> {
    let conditions = store::job_conditions(pool, job).await?;
    let last =
        conditions.set.as_ref().and_then(|set| set.files.last()).map(|file| &file.kept).or(conditions.kept.as_ref());
    let Some(stored) = last.and_then(|kept| kept.row_tables.as_ref()).filter(|stored| !stored.removed) else {
        return Ok(Vec::new());
    };
    match row_tables(pool, uploads, stored).await {
        // The source can still supply values if the stored ones are missing or damaged.
        Err(OperationError::Refused(_)) => Ok(Vec::new()),
        other => other,
    }
}

async fn row_tables(pool: &Pool, uploads: &Uploads, stored: &Upload) -> Result<Vec<RowTable>, OperationError> {
    const NAME: &str = "The table of its rows";
    let pieces = open(pool, uploads, NAME, stored).await?.stream.try_collect::<Vec<_>>().await;
    Ok(serde_json::from_slice(&pieces.map_err(|_| damaged(NAME))?.concat())?)
}

fn damaged(name: &str) -> OperationError {
    OperationError::conflict("Damaged", Message::new(format!("{name} is missing or damaged where it was stored.")))
}

async fn excerpt(
    pool: &Pool,
    uploads: &Uploads,
    kept: &KeptFile,
    lines: usize,
    encoding: &'static encoding_rs::Encoding,
) -> Result<Excerpt, OperationError> {
    let stored = kept.clear_text.as_ref().unwrap_or(&kept.content);
    if kept.is_encrypted && kept.clear_text.is_none() && !stored.removed {
        return Ok(Excerpt::none(format!("The file is encrypted, so it is not shown. {NO_CLEAR_TEXT}")));
    }
    // The first piece has been read already, so it cannot fail.
    let start =
        open(pool, uploads, &kept.name, stored).await?.stream.next().await.and_then(Result::ok).unwrap_or_default();
    let mut excerpt = Excerpt::of(&start, start.len() as u64 == stored.bytes, lines, encoding);
    if kept.clear_text.is_some() {
        excerpt.notes.insert(0, "The file is sent encrypted. This is the stored unencrypted copy.".to_owned());
    }
    Ok(excerpt)
}

pub(crate) async fn open(
    pool: &Pool,
    uploads: &Uploads,
    name: &str,
    stored: &Upload,
) -> Result<Content, OperationError> {
    if let Some(time) = stored.removed_at {
        let text = format!("{name} is no longer kept. It was removed at {}.", at(time));
        return Err(OperationError::conflict("Removed", Message::new(text)));
    }
    Box::pin(uploads.read(pool, stored)).await.map_err(|error| match error {
        UploadError::Store(error) => error.into(),
        UploadError::Lost => damaged(name),
        error => OperationError::refused(RefusalKind::Unavailable, "Unavailable", Message::new(error.to_string())),
    })
}
