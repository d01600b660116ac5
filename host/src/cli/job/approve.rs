//! `waybill job approve`: approves a file that waits for a person, so that it is sent. At a terminal, it first shows the
//! file unless the command names its checksum.

use waybill_api::requests::fields::Words;
use waybill_api::requests::holds::ApproveJob;
use waybill_api::requests::job_reads::ShowJob;
use waybill_api::requests::kept_files::{ListKeptFiles, PreviewKeptFile};
use waybill_rules::job::status::Role;

use super::{Waiting, kept};
use crate::cli::arguments::{By, OneJob, UsageError, words};
use crate::cli::backend::{Backend, is_refusal};
use crate::cli::output::{Ended, Output};

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Approve {
    #[command(flatten)]
    target: OneJob,
    /// The reason, for the audit log.
    #[arg(long, value_name = "WORDS", value_parser = words)]
    reason: String,
    /// The checksum of the file or set that you reviewed, as shown by `job explain`. If omitted when a second person
    /// must approve, the command shows the total and the first rows, and asks you to confirm.
    #[arg(long, value_name = "SHA256")]
    checksum: Option<String>,
    #[command(flatten)]
    waiting: Waiting,
    #[command(flatten)]
    by: By,
}

impl Approve {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let session = backend.open(Role::Api, &self.target.tenant, Some(&self.by)).await.map_err(|error| {
            match error.downcast_ref::<UsageError>() {
                Some(why) => {
                    UsageError(format!("{why}. The approver must sign in with `waybill login` and add --profile"))
                        .into()
                }
                None => error,
            }
        })?;
        // A key means its latest job, which is the only one that can wait.
        let id = session.call(ShowJob { job: self.target.job.clone() }).await?.job.job;
        let job = || id.to_string();
        let request = |checksum| ApproveJob { job: job(), reason: Words(self.reason.clone()), checksum };
        let lacks_checksum = |error: &anyhow::Error| is_refusal(error, |refusal| refusal.code == "ChecksumMissing");
        let approved = match session.call(request(self.checksum.clone())).await {
            Err(error) if lacks_checksum(&error) && output.require_terminal().is_ok() => {
                // The checksum is read first, so that a file which is built anew meanwhile is not approved unseen.
                let checksum = session.call(ListKeptFiles { job: job() }).await?.checksum_to_approve;
                let preview = PreviewKeptFile { job: job(), file: None, lines: Some(5), rows: Some(5), encoding: None };
                output.say(&kept::in_words(&session.call(preview).await?))?;
                if !output.confirms("\nApprove this file?")? {
                    output.say("Nothing was approved. To refuse the file, use `waybill job give-up`.")?;
                    return Ok(Ended::Refused);
                }
                session.call(request(checksum)).await?
            }
            answer => answer?,
        };
        if !self.waiting.is_asked() {
            return output.done(&approved, "");
        }
        let text = format!("{}: {}", approved.outcome, approved.sentence);
        self.waiting.after(&session, output, &approved, text, &[id]).await
    }
}
