//! `waybill partner preview`: builds a destination's file without sending it.

use std::io::Write as _;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use waybill_api::requests::partners::PreviewFile;
use waybill_operations::partners::PreviewedFile;
use waybill_rules::job::names::check_name;

use super::sample::Sample;
use crate::cli::arguments::{By, Tenant, pair};
use crate::cli::backend::Backend;
use crate::cli::output::{Ended, Output};

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Preview {
    /// The destination's name or id.
    destination: String,
    /// A parameter of the query. It overrides the schedule's. Repeat for several.
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    scope: Vec<(String, String)>,
    /// The schedule whose next file to build [default: the one that runs next].
    #[arg(long, value_name = "NAME")]
    schedule: Option<String>,
    /// The delivery key, for the file's name and content.
    #[arg(long)]
    key: Option<String>,
    /// How many lines to show, up to 100.
    #[arg(long, default_value_t = 10)]
    lines: u8,
    /// Save the content in this new file, as it is before compression and encryption. It can have up to 4 MiB, and
    /// also needs the role downloader. The files of a set are saved in a new directory of this name.
    #[arg(long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Build no file, and show this many rows as the query returns them, up to 100.
    #[arg(long, value_name = "COUNT", conflicts_with_all = ["schedule", "key", "lines", "output"])]
    rows: Option<u8>,
    /// The query whose rows to show. Not needed if there is only one.
    #[arg(long, value_name = "NAME", requires = "rows")]
    query: Option<String>,
    #[command(flatten)]
    tenant: Tenant,
    #[command(flatten)]
    by: By,
}

impl Preview {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        if let Some(rows) = self.rows {
            let Self { destination, query, scope, tenant, by, .. } = self;
            return Sample { destination, query, scope, rows, tenant, by }.run(backend, output).await;
        }
        let request = PreviewFile {
            destination: self.destination,
            schedule: self.schedule,
            scope: self.scope.into_iter().collect(),
            delivery_key: self.key,
            lines: Some(self.lines),
            with_content: self.output.is_some(),
        };
        let spinner = output.spinner("Building the file, without sending it");
        let mut preview = backend.ask(&self.tenant, Some(&self.by), request).await?;
        spinner.finish_and_clear();
        let mut text = preview.in_words();
        if let Some(path) = &self.output {
            if preview.members.is_empty() {
                save(&mut preview.file, path)?;
            } else {
                save_set(&mut preview.members, path)?;
            }
            text += &format!(" The content is in {}.", path.display());
        }
        output.answer(&preview, || text)?;
        Ok(Ended::Done)
    }
}

/// Moves the content out of the answer and into a new file.
fn save(file: &mut PreviewedFile, path: &Path) -> anyhow::Result<()> {
    let content = file.decoded_content().context("the host's response does not include the file's content")?;
    file.content = None;
    let created = std::fs::File::options().write(true).create_new(true).mode(0o600).open(path);
    created
        .and_then(|mut created| created.write_all(&content))
        .with_context(|| format!("{} cannot be created", path.display()))
}

fn save_set(files: &mut [PreviewedFile], directory: &Path) -> anyhow::Result<()> {
    let create = |path: &Path, with_parents| {
        let created = std::fs::DirBuilder::new().recursive(with_parents).mode(0o700).create(path);
        created.with_context(|| format!("the directory {} cannot be created", path.display()))
    };
    create(directory, false)?;
    for file in files {
        // The name comes from a host, and must not lead out of the directory.
        check_name(&file.name)?;
        let path = directory.join(&file.name);
        create(path.parent().unwrap_or(directory), true)?;
        save(file, &path)?;
    }
    Ok(())
}
