//! `waybill job files` and `job preview`: what is kept of a job.

use waybill_api::requests::kept_files::{ListKeptFiles, PreviewKeptFile};
use waybill_operations::jobs::kept::{FilePreview, KeptFileSummary};
use waybill_operations::words::counted;

use crate::cli::arguments::{By, OneJob};
use crate::cli::backend::Backend;
use crate::cli::output::{Ended, Output};

pub(super) async fn list(backend: &Backend, target: OneJob, output: Output) -> anyhow::Result<Ended> {
    let kept = backend.ask(&target.tenant, None, ListKeptFiles { job: target.job }).await?;
    output.answer(&kept, || {
        let files = kept.files.iter().map(facts);
        let checksum =
            kept.checksum_to_approve.iter().map(|checksum| format!("The checksum to approve is {checksum}."));
        files.chain(checksum).chain(kept.why_none.clone()).collect::<Vec<_>>().join("\n\n")
    })?;
    Ok(Ended::Done)
}

fn facts(file: &KeptFileSummary) -> String {
    let mut lines = vec![
        file.name.clone(),
        format!("size      {}", file.size()),
        format!("SHA-256   {}", file.sha256),
        format!("state     {} (job {})", file.state, file.job),
        format!("content   {}", file.keeping()),
    ];
    lines.extend(file.approver().zip(file.approved_at).map(|(by, at)| format!("approved  {at} by {by}")));
    lines.extend(file.waits_because.as_ref().map(|why| format!("note      {why}")));
    lines.join("\n  ")
}

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Preview {
    #[command(flatten)]
    target: OneJob,
    /// Of a set, show only the file with this name.
    #[arg(long, value_name = "NAME")]
    file: Option<String>,
    /// How many lines to show, up to 100.
    #[arg(long, default_value_t = 10)]
    lines: u8,
    /// Read the file in this encoding, such as windows-1250 [default: it is detected].
    #[arg(long, value_name = "NAME")]
    encoding: Option<String>,
    #[command(flatten)]
    by: By,
}

impl Preview {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let Self { target, file, lines, encoding, by } = self;
        let request = PreviewKeptFile { job: target.job, file, lines: Some(lines), encoding };
        let previews = backend.ask(&target.tenant, Some(&by), request).await?;
        output.answer(&previews, || {
            let more = (previews.left_out > 0).then(|| {
                format!("The set has {}. Name one with --file.", counted(previews.left_out as u64, "more file"))
            });
            previews.files.iter().map(first_lines).chain(more).collect::<Vec<_>>().join("\n\n")
        })?;
        Ok(Ended::Done)
    }
}

fn first_lines(file: &FilePreview) -> String {
    let mut lines = vec![format!("{}: {}, SHA-256 {}", file.name, file.size(), file.sha256)];
    lines.extend(file.lines.iter().flatten().map(|line| format!("  {line}")));
    lines.extend(file.has_more.then(|| "  …".to_owned()));
    lines.extend(file.notes.iter().cloned());
    lines.join("\n")
}
