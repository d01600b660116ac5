//! `waybill job download`: saves kept files.
//!
//! Each file is written under a hidden name, and all get their own names only once all have their checksums.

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
use waybill_api::requests::kept_files::{DownloadKeptFile, ListKeptFiles};
use waybill_operations::jobs::kept::{self, KeptFileSummary};
use waybill_operations::words::counted;
use waybill_operations::{Message, OperationError};
use waybill_rules::job::facts::Sha256;
use waybill_rules::job::status::Role;

use crate::cli::arguments::{By, OneJob, UsageError};
use crate::cli::backend::{Backend, Session};
use crate::cli::output::{Ended, Output};

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Download {
    #[command(flatten)]
    target: OneJob,
    /// A new file, or a directory in which each file gets its own name. For a set, the directory is made if it is missing.
    #[arg(long, short, value_name = "PATH")]
    output: PathBuf,
    /// Of a set, save only the file with this name.
    #[arg(long, value_name = "NAME")]
    file: Option<String>,
    /// Of an encrypted file, save the content before it was compressed and encrypted. It needs `keep_clear_text`.
    #[arg(long)]
    clear_text: bool,
    #[command(flatten)]
    by: By,
}

#[derive(Serialize)]
struct SavedFile {
    path: String,
    bytes: u64,
    sha256: Sha256,
}

impl Download {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        if self.output == Path::new("-") {
            return Err(UsageError(
                "--output needs a file or a directory, because a pipe cannot take back a damaged file".to_owned(),
            )
            .into());
        }
        let session = backend.open(Role::Api, &self.target.tenant, Some(&self.by)).await?;
        let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
        let interrupted = || OperationError::try_again("Interrupted", Message::new("Nothing was saved."));
        // Dropping the work removes its hidden files.
        let files = tokio::select! {
            saved = Box::pin(self.save_all(&session, !output.is_json())) => saved?,
            _ = interrupt.recv() => return Err(interrupted().into()),
            _ = terminate.recv() => return Err(interrupted().into()),
        };
        output.answer(&json!({ "outcome": "Saved", "files": files }), || {
            let line = |file: &SavedFile| {
                format!("Saved {}: {}, SHA-256 {}", file.path, counted(file.bytes, "byte"), file.sha256)
            };
            files.iter().map(line).collect::<Vec<_>>().join("\n")
        })?;
        Ok(Ended::Done)
    }

    async fn save_all(&self, session: &Session, shows_progress: bool) -> anyhow::Result<Vec<SavedFile>> {
        let kept = session.call(ListKeptFiles { job: self.target.job.clone() }).await?;
        let is_set = self.file.is_none() && kept.files.len() > 1;
        let is_directory = is_set || self.output.is_dir() || self.output.to_string_lossy().ends_with('/');
        // Each file's name at the partner, and its path if that is known before the download.
        let wanted: Vec<_> = if is_set {
            let paths = self.local_names(&kept.files).into_iter().map(|name| Some(self.output.join(name)));
            kept.files.iter().map(|file| Some(file.name.clone())).zip(paths).collect()
        } else {
            vec![(self.file.clone(), (!is_directory).then(|| self.output.clone()))]
        };
        wanted.iter().filter_map(|(_, path)| path.as_deref()).try_for_each(require_free)?;

        let mut written = Vec::new();
        for (file, path) in wanted {
            let request = DownloadKeptFile { job: kept.job.id.to_string(), file, clear_text: self.clear_text };
            let download = session.download(request).await?;
            if is_directory {
                let mut builder = tokio::fs::DirBuilder::new();
                builder
                    .recursive(true)
                    .mode(0o700)
                    .create(&self.output)
                    .await
                    .with_context(|| cannot_write(&self.output))?;
            }
            let path = path.unwrap_or_else(|| self.output.join(without_folders(&download.name)));
            require_free(&path)?;
            written.push((write_hidden(download, &path, shows_progress).await?, path));
        }
        let name = |((hidden, saved), path): ((TempPath, SavedFile), PathBuf)| {
            hidden.persist_noclobber(&path).map_err(|refused| refused.error).with_context(|| cannot_write(&path))?;
            Ok(saved)
        };
        written.into_iter().map(name).collect()
    }

    /// The names of a set's files in one directory. If two differ only in their folders, all keep their folders in their names.
    fn local_names(&self, files: &[KeptFileSummary]) -> Vec<String> {
        let names = files
            .iter()
            .map(|file| file.clear_text.as_ref().filter(|_| self.clear_text).map_or(&file.name, |clear| &clear.name));
        let short: std::collections::BTreeSet<_> = names.clone().map(|name| without_folders(name)).collect();
        names
            .map(|name| if short.len() == files.len() { without_folders(name) } else { name.replace('/', "_") })
            .collect()
    }
}

/// A name from the host must not lead out of the directory.
fn without_folders(name: &str) -> String {
    Path::new(name).file_name().map_or_else(|| "file".to_owned(), |name| name.to_string_lossy().into_owned())
}

fn require_free(path: &Path) -> Result<(), UsageError> {
    match path.symlink_metadata() {
        Ok(_) => Err(UsageError(format!(
            "{} exists, and nothing is overwritten; remove it, or choose another --output",
            path.display()
        ))),
        Err(_) => Ok(()),
    }
}

/// Writes the content beside `path`, into a file that only its owner can read.
async fn write_hidden(
    mut download: kept::Download,
    path: &Path,
    shows_progress: bool,
) -> anyhow::Result<(TempPath, SavedFile)> {
    let hidden =
        tempfile::Builder::new().prefix(".waybill-").suffix(".part").tempfile_in(path.parent().unwrap_or(path));
    let (file, hidden) = hidden.with_context(|| cannot_write(path))?.into_parts();
    let (mut file, mut hash, mut bytes) = (tokio::fs::File::from_std(file), sha2::Sha256::new(), 0);
    let bar =
        download.content.announced_bytes.filter(|_| shows_progress).map_or_else(ProgressBar::hidden, ProgressBar::new);
    let bar = bar
        .with_style(ProgressStyle::with_template("downloading {bar:30} {bytes} of {total_bytes}")?)
        .with_finish(ProgressFinish::AndClear);
    let broke_off =
        "the download broke off, so nothing was saved; if that happens again, the stored file may be damaged";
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
        "{} arrived with another checksum than it has on record, so nothing was saved",
        download.name
    );
    Ok((hidden, SavedFile { path: path.display().to_string(), bytes, sha256 }))
}

fn cannot_write(path: &Path) -> String {
    format!("{} cannot be written", path.display())
}
