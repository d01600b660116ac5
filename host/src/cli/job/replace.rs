//! `waybill job replace`: a named person's decision to deliver a key again.

use waybill_api::requests::replacements;
use waybill_operations::command_line::command;
use waybill_operations::{Action, JobRef};
use waybill_rules::job::status::Role;

use crate::cli::arguments::{By, OneJob, duration, own};
use crate::cli::backend::Backend;
use crate::cli::output::{Ended, Output};

#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "independent options")]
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
    /// Refuse if the file may have arrived, a newer one has its name, or the delivery was canceled or is too late.
    #[arg(long)]
    only_if_unsent: bool,
    /// Build the file anew with today's data, although the first one is kept.
    #[arg(long)]
    build_anew: bool,
    /// Wait until the file is delivered, or until a person is needed.
    #[arg(long)]
    wait: bool,
    /// Stop waiting after this time, such as 10min.
    #[arg(long, value_name = "TIME", value_parser = duration, requires = "wait")]
    timeout: Option<std::time::Duration>,
    #[command(flatten)]
    by: By,
}

impl Replace {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let session = backend.open(Role::Api, &self.target.tenant, Some(&self.by)).await?;
        let Self {
            target, reason, cannot_upload, overwrite_agreement, file_removed, only_if_unsent, build_anew, ..
        } = self;
        let created = session
            .call(replacements::ReplaceJob {
                job: target.job,
                reason,
                cannot_upload,
                overwrite_agreement,
                file_removed,
                only_if_unsent,
                build_anew,
            })
            .await?;
        for note in &created.about.notes {
            output.say(note)?;
        }
        if self.wait {
            output.follow(&created, || format!("Created: {}", created.sentence))?;
            return super::watch::until_delivered(
                &session,
                created.about.replacement.to_string(),
                self.timeout,
                output,
            )
            .await;
        }
        let watch = command(&Action::Watch(JobRef { tenant: created.about.tenant, id: created.about.replacement }));
        output.answer(&created, || format!("Created: {}\nfollow it with: {watch}", created.sentence))?;
        Ok(Ended::Done)
    }
}
