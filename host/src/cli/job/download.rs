//! `waybill job download`: saves kept files.

use std::path::PathBuf;

use waybill_api::requests::kept_files::{DownloadKeptFile, ListKeptFiles};
use waybill_operations::jobs::kept::KeptFileSummary;
use waybill_rules::job::status::Role;

use crate::cli::arguments::{By, OneJob};
use crate::cli::backend::{Backend, Session};
use crate::cli::output::{Ended, Output};
use crate::cli::saved_files::{self, HiddenFile, require_free, without_folders};

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Download {
    #[command(flatten)]
    target: OneJob,
    /// The file to create, or a directory in which to save files under their original names. For a set, a missing
    /// directory is created.
    #[arg(long, short, value_name = "PATH")]
    output: PathBuf,
    /// For a set, save only the file with this name.
    #[arg(long, value_name = "NAME")]
    file: Option<String>,
    /// For an encrypted file, save the content before it was compressed and encrypted. It needs `keep_clear_text`.
    #[arg(long)]
    clear_text: bool,
    #[command(flatten)]
    by: By,
}

impl Download {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        saved_files::require_no_pipe(&self.output)?;
        let session = backend.open(Role::Api, &self.target.tenant, Some(&self.by)).await?;
        saved_files::finish(Box::pin(self.save_all(&session, !output.is_json())), output).await
    }

    async fn save_all(&self, session: &Session, shows_progress: bool) -> anyhow::Result<Vec<HiddenFile>> {
        let kept = session.call(ListKeptFiles { job: self.target.job.clone() }).await?;
        let is_set = self.file.is_none() && kept.files.len() > 1;
        let is_directory = is_set || saved_files::is_directory(&self.output);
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
                saved_files::make_directory(&self.output).await?;
            }
            let path = path.unwrap_or_else(|| self.output.join(without_folders(&download.name)));
            written.push(saved_files::write_hidden(download, path, shows_progress).await?);
        }
        Ok(written)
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
