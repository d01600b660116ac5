//! Saves downloads on the caller's machine.
//!
//! Each file is written under a hidden name. The files are renamed only after all of their checksums have been verified.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use futures::TryStreamExt as _;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use serde::Serialize;
use serde_json::json;
use sha2::Digest as _;
use tempfile::TempPath;
use tokio::io::AsyncWriteExt as _;
use tokio::signal::unix::{SignalKind, signal};
use waybill_operations::jobs::kept;
use waybill_operations::text::words::counted;
use waybill_operations::{Message, OperationError};
use waybill_rules::job::facts::Sha256;

use super::arguments::UsageError;
use super::output::{Ended, Output};

/// A downloaded file whose checksum is verified, and that still has its hidden name.
pub(super) struct HiddenFile {
    hidden: TempPath,
    path: PathBuf,
    saved: SavedFile,
}

#[derive(Serialize)]
struct SavedFile {
    path: String,
    bytes: u64,
    sha256: Sha256,
}

/// Waits for the downloads unless a signal comes first, gives the files their names, and reports them.
pub(super) async fn finish(
    downloads: impl Future<Output = anyhow::Result<Vec<HiddenFile>>>,
    output: Output,
) -> anyhow::Result<Ended> {
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    let interrupted = || OperationError::try_again("Interrupted", Message::new("Nothing was saved."));
    // Dropping the work removes its hidden files.
    let written = tokio::select! {
        written = downloads => written?,
        _ = interrupt.recv() => return Err(interrupted().into()),
        _ = terminate.recv() => return Err(interrupted().into()),
    };
    let name = |HiddenFile { hidden, path, saved }| {
        hidden.persist_noclobber(&path).map_err(|refused| refused.error).with_context(|| cannot_write(&path))?;
        Ok(saved)
    };
    let files: Vec<_> = written.into_iter().map(name).collect::<anyhow::Result<_>>()?;
    output.answer(&json!({ "outcome": "Saved", "files": files }), || {
        let line =
            |file: &SavedFile| format!("Saved {}: {}, SHA-256 {}", file.path, counted(file.bytes, "byte"), file.sha256);
        files.iter().map(line).collect::<Vec<_>>().join("\n")
    })?;
    Ok(Ended::Done)
}

pub(super) fn require_no_pipe(path: &Path) -> Result<(), UsageError> {
    if path == Path::new("-") {
        return Err(UsageError(
            "--output needs a file or a directory, because the download must be verified before it is used".to_owned(),
        ));
    }
    Ok(())
}

pub(super) fn is_directory(path: &Path) -> bool {
    path.is_dir() || path.to_string_lossy().ends_with('/')
}

pub(super) async fn make_directory(path: &Path) -> anyhow::Result<()> {
    let mut builder = tokio::fs::DirBuilder::new();
    builder.recursive(true).mode(0o700).create(path).await.with_context(|| cannot_write(path))
}

/// A name from the host must not lead out of the directory.
pub(super) fn without_folders(name: &str) -> String {
    Path::new(name).file_name().map_or_else(|| "file".to_owned(), |name| name.to_string_lossy().into_owned())
}

pub(super) fn require_free(path: &Path) -> Result<(), UsageError> {
    match path.symlink_metadata() {
        Ok(_) => Err(UsageError(format!(
            "{} exists, and nothing is overwritten; remove it, or choose another --output",
            path.display()
        ))),
        Err(_) => Ok(()),
    }
}

/// Writes the content beside `place`, into a file that only its owner can read.
pub(super) async fn write_hidden(
    mut download: kept::Download,
    place: PathBuf,
    shows_progress: bool,
) -> anyhow::Result<HiddenFile> {
    let path = place.as_path();
    require_free(path)?;
    let hidden =
        tempfile::Builder::new().prefix(".waybill-").suffix(".part").tempfile_in(path.parent().unwrap_or(path));
    let (file, hidden) = hidden.with_context(|| cannot_write(path))?.into_parts();
    let (mut file, mut hash, mut bytes) = (tokio::fs::File::from_std(file), sha2::Sha256::new(), 0);
    let bar =
        download.content.announced_bytes.filter(|_| shows_progress).map_or_else(ProgressBar::hidden, ProgressBar::new);
    let bar = bar
        .with_style(ProgressStyle::with_template("downloading {bar:30} {bytes} of {total_bytes}")?)
        .with_finish(ProgressFinish::AndClear);
    let broke_off = "the download was interrupted, so nothing was saved; if that happens again, the stored file may be \
         damaged";
    while let Some(piece) = download.content.stream.try_next().await.context(broke_off)? {
        file.write_all(&piece).await.with_context(|| cannot_write(path))?;
        hash.update(&piece);
        bytes += piece.len() as u64;
        bar.set_position(bytes);
    }
    file.flush().await.and(file.sync_all().await).with_context(|| cannot_write(path))?;
    let sha256 = Sha256(hash.finalize().into());
    anyhow::ensure!(
        sha256 == download.sha256,
        "the download of {} does not match its recorded checksum, so nothing was saved",
        download.name
    );
    Ok(HiddenFile { hidden, saved: SavedFile { path: path.display().to_string(), bytes, sha256 }, path: place })
}

fn cannot_write(path: &Path) -> String {
    format!("{} cannot be written", path.display())
}
