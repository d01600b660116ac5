//! The content of kept files: all of one, or the first lines of each.

use futures::StreamExt as _;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use waybill_rules::job::facts::Sha256;
use waybill_rules::keeping::{KeptFile, Upload};
use waybill_store::{self as store, Pool};
use waybill_uploads::{Content, UploadError, Uploads};

use super::excerpt::{Encodings, Excerpt};
use super::list::chosen;
use super::summary::name_of_clear_text;
use crate::action::{Input, JobRef};
use crate::error::{OperationError, RefusalKind};
use crate::message::Message;
use crate::words::{at, counted};

/// The most files of a set that one preview shows.
const MOST_PREVIEWS: usize = 20;

const NO_CLEAR_TEXT: &str = "Its clear text is not kept with it. With `keep_clear_text = true` under [destination.rules], the content \
                             of future files is also kept unencrypted, for everybody with the role downloader.";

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
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct FilePreview {
    pub name: String,
    pub rows: Option<u64>,
    /// The size and the checksum are those of the file as it leaves.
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
    let terms = store::registered_terms(pool, job.tenant, job.destination).await?;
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
    Ok(Previews { job: (&job).into(), left_out: kept.len() - files.len(), files })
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
        excerpt.notes.insert(0, "The file leaves encrypted. This is its clear text, which is kept too.".to_owned());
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
        UploadError::Lost => OperationError::conflict(
            "Damaged",
            Message::new(format!("{name} is missing or damaged where it was stored.")),
        ),
        error => OperationError::refused(RefusalKind::Unavailable, "Unavailable", Message::new(error.to_string())),
    })
}
