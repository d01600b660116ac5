//! `waybill job replace`, which `job retry` and `job resend --anyway` have superseded, and the options that they share.

use waybill_api::requests::replacements::ReplaceJob;
use waybill_rules::job::status::Role;

use super::Waiting;
use crate::cli::arguments::{By, OneJob, own};
use crate::cli::backend::Backend;
use crate::cli::output::{Ended, Output};

/// What a person may have to state before a file that did not arrive, or may not have, is sent again.
#[derive(Debug, clap::Args)]
pub(super) struct Statements {
    /// Explain why earlier attempts can no longer upload their file. Required if one still might.
    #[arg(long, value_name = "WORDS")]
    pub cannot_upload: Option<String>,
    /// Where the partner's agreement to an overwrite is recorded. Without it, nothing is overwritten.
    #[arg(long, value_name = "REF")]
    pub overwrite_agreement: Option<String>,
    /// Confirm that the partner has removed the file that was last seen under the final name.
    #[arg(long)]
    pub file_removed: bool,
    /// Refuse if the file may have arrived, a newer one has its name, or the delivery was canceled or is too late.
    #[arg(long)]
    pub only_if_unsent: bool,
    /// Rebuild the file from current data instead of sending the stored copy.
    #[arg(long)]
    pub build_anew: bool,
}

impl Statements {
    fn request(self, job: String, reason: String) -> ReplaceJob {
        let Self { cannot_upload, overwrite_agreement, file_removed, only_if_unsent, build_anew } = self;
        let only_if_settled = false;
        ReplaceJob {
            job,
            reason,
            cannot_upload,
            overwrite_agreement,
            file_removed,
            only_if_unsent,
            only_if_settled,
            build_anew,
        }
    }
}

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Replace {
    #[command(flatten)]
    target: OneJob,
    /// The reason, for the audit log. Include why a duplicate would not harm the partner.
    #[arg(long, value_name = "WORDS", value_parser = own)]
    reason: String,
    #[command(flatten)]
    statements: Statements,
    #[command(flatten)]
    waiting: Waiting,
    #[command(flatten)]
    by: By,
}

impl Replace {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let session = backend.open(Role::Api, &self.target.tenant, Some(&self.by)).await?;
        let created = session.call(self.statements.request(self.target.job, self.reason)).await?;
        for note in &created.about.notes {
            output.say(note)?;
        }
        let text = format!("Created: {}", created.sentence);
        self.waiting.after(&session, output, &created, text, &[created.about.replacement]).await
    }
}
