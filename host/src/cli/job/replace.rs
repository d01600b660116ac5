//! `waybill job replace`: a named person's decision to deliver a key again.

use serde_json::json;
use waybill_operations::command_line::command;
use waybill_operations::{Action, JobRef, jobs};
use waybill_store::Pool;

use crate::cli::Ended;
use crate::cli::arguments::{By, OneJob, own};
use crate::cli::output::Output;

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Replace {
    #[command(flatten)]
    pub target: OneJob,
    /// The reason, for the record; also why a second copy does no harm at the partner.
    #[arg(long, value_name = "WORDS", value_parser = own)]
    reason: String,
    /// Your statement that earlier attempts can no longer upload their file, and why. Required if one still might.
    #[arg(long, value_name = "WORDS")]
    cannot_upload: Option<String>,
    /// Where the partner's agreement to an overwrite is recorded. Without it, nothing is overwritten.
    #[arg(long, value_name = "REF")]
    overwrite_agreement: Option<String>,
    /// Confirm that the partner has removed the file that was last seen under the final name.
    #[arg(long)]
    file_removed: bool,
    #[command(flatten)]
    by: By,
}

impl Replace {
    pub async fn run(self, pool: &Pool, output: Output) -> anyhow::Result<Ended> {
        let job = self.target.resolve(pool).await?;
        let request = jobs::ReplaceRequest {
            by: self.by.name,
            reason: self.reason,
            cannot_upload: self.cannot_upload,
            overwrite_agreement: self.overwrite_agreement,
            file_removed: self.file_removed,
        };
        let created = jobs::replace(pool, job, request).await?;
        for note in &created.notes {
            output.say(note)?;
        }
        let open: Vec<_> = created.open_attempts.iter().map(|open| open.attempt).collect();
        let document = json!({
            "job": created.original, "asked_for": job.id, "outcome": "Created", "replacement": created.id,
            "delivery_key": created.delivery_key, "open_attempts": open, "sentence": created.sentence,
        });
        let watch = command(&Action::Watch(JobRef { id: created.id, ..job }));
        output.answer(&document, || format!("Created: {}\nfollow it with: {watch}", created.sentence))?;
        Ok(Ended::Done)
    }
}
