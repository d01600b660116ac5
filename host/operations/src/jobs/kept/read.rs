//! Reads the content of kept files: a whole file for download, or the first rows and lines of each for a preview.

use std::collections::BTreeMap;

use futures::{StreamExt as _, TryStreamExt as _};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use waybill_rules::ids::{DestinationId, TenantId};
use waybill_rules::job::facts::Sha256;
use waybill_rules::job::status::Status;
use waybill_rules::keeping::{KeptFile, RowTable, Upload};
use waybill_rules::rows::RowRules;
use waybill_store::{self as store, Pool};
use waybill_uploads::{Content, UploadError, Uploads};

use super::comparison::Comparison;
use super::excerpt::{Encodings, Excerpt};
use super::list::chosen;
use super::summary::name_of_clear_text;
use crate::action::{Input, JobRef};
use crate::error::{OperationError, RefusalKind};
use crate::message::Message;
use crate::words::{at, counted, grouped};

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
}

/// Such as `The first 20 of 89 rows of the query payments`.
pub fn caption(table: &RowTable) -> String {
    let listed = table.rows.len() as u64;
    let first = if listed < table.total { format!("The first {} of ", grouped(listed)) } else { String::new() };
    let is_default = table.query == crate::titles::DEFAULT_QUERY;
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
    let encodings = Encodings::new(request.encoding.as_deref(), of_bundle).map_err(OperationError::invalid)?;
    let mut files = Vec::new();
    for one in kept.iter().take(MOST_PREVIEWS) {
        let Excerpt { lines, has_more, notes } = excerpt(pool, uploads, one, request.lines, encodings).await?;
        let (name, Upload { bytes, sha256, .. }) = (one.name.clone(), &one.content);
        files.push(FilePreview {
            name,
            rows: one.rows,
            bytes: *bytes,
            sha256: sha256.to_string(),
            lines,
            has_more,
            notes,
        });
    }
    // The rows and the total of a set belong to all its files together.
    let whole = kept.last().filter(|_| request.file.is_none());
    let tables = match whole.and_then(|last| last.row_tables.as_ref()).filter(|stored| !stored.removed) {
        Some(stored) => row_tables(pool, uploads, stored, request.rows).await?,
        None => Vec::new(),
    };
    let waits = job.status == Status::Queued && whole.is_some_and(|last| last.awaits_approval);
    let comparison = if waits { Some(Comparison::read(pool, &job).await?) } else { None };
    let rules = terms.as_ref().map(|terms| RowRules::from_stored(&terms.rules)).transpose()?;
    let queries = rules.into_iter().flat_map(|rules| rules.queries);
    let amount_columns = queries.filter_map(|(name, query)| Some((name, query.amount?))).collect();
    Ok(Previews { job: (&job).into(), left_out: kept.len() - files.len(), files, tables, amount_columns, comparison })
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
    match row_tables(pool, uploads, stored, usize::MAX).await {
        // The source can still supply values if the stored ones are missing or damaged.
        Err(OperationError::Refused(_)) => Ok(Vec::new()),
        other => other,
    }
}

async fn row_tables(
    pool: &Pool,
    uploads: &Uploads,
    stored: &Upload,
    most_rows: usize,
) -> Result<Vec<RowTable>, OperationError> {
    const NAME: &str = "The table of its rows";
    let pieces = open(pool, uploads, NAME, stored).await?.stream.try_collect::<Vec<_>>().await;
    let mut tables: Vec<RowTable> = serde_json::from_slice(&pieces.map_err(|_| damaged(NAME))?.concat())?;
    for table in &mut tables {
        table.rows.truncate(most_rows);
    }
    Ok(tables)
}

fn damaged(name: &str) -> OperationError {
    OperationError::conflict("Damaged", Message::new(format!("{name} is missing or damaged where it was stored.")))
}

async fn excerpt(
    pool: &Pool,
    uploads: &Uploads,
    kept: &KeptFile,
    lines: usize,
    encodings: Encodings,
) -> Result<Excerpt, OperationError> {
    let stored = kept.clear_text.as_ref().unwrap_or(&kept.content);
    if kept.is_encrypted && kept.clear_text.is_none() && !stored.removed {
        return Ok(Excerpt::none(format!("The file is encrypted, so it is not shown. {NO_CLEAR_TEXT}")));
    }
    // The first piece has been read already, so it cannot fail.
    let start =
        open(pool, uploads, &kept.name, stored).await?.stream.next().await.and_then(Result::ok).unwrap_or_default();
    let mut excerpt = Excerpt::of(&start, start.len() as u64 == stored.bytes, lines, encodings);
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
