//! `waybill job resend`: a named person's decision to send once more what has arrived, or may have.

use waybill_api::requests::fields::Words;
use waybill_api::requests::job_reads::ExplainJob;
use waybill_api::requests::resends::ResendJob;
use waybill_operations::Action;
use waybill_operations::explain::DeliveryState;
use waybill_rules::job::status::Role;

use super::replace::{Statements, replace};
use super::{Waiting, offers};
use crate::cli::arguments::{By, OneJob, UsageError, own};
use crate::cli::backend::{Backend, is_refusal};
use crate::cli::output::{Ended, Output};

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Resend {
    #[command(flatten)]
    target: OneJob,
    /// The reason, for the record; also why a second copy does no harm at the partner.
    #[arg(long, value_name = "WORDS", value_parser = own)]
    reason: String,
    /// Send it under this name. A name without a folder stays in the folder of the first.
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Of a set, send only the file with this name.
    #[arg(long, value_name = "NAME")]
    file: Option<String>,
    /// Send it although the outcome of the first copy is unknown, or the partner has accepted a part of it.
    #[arg(long)]
    anyway: bool,
    #[command(flatten)]
    waiting: Waiting,
    #[command(flatten)]
    by: By,
    #[command(flatten, next_help_heading = "With an unknown outcome")]
    statements: Statements,
}

impl Resend {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let Self { target, reason, name, file, anyway, waiting, by, statements } = self;
        let session = backend.open(Role::Api, &target.tenant, Some(&by)).await?;
        if anyway && name.is_none() && file.is_none() {
            let story = session.call(ExplainJob { job: target.job.clone() }).await?;
            let replaced = offers::actions(&story).find_map(|action| match action {
                Action::Replace { job, .. } if story.delivery.state != DeliveryState::Delivered => Some(job.id),
                _ => None,
            });
            if let Some(job) = replaced {
                return replace(&session, statements.request(job.to_string(), reason), waiting, output).await;
            }
        }
        if statements != Statements::default() {
            let text = "the options for an unknown outcome need --anyway, and a file whose outcome is unknown";
            return Err(UsageError(text.to_owned()).into());
        }
        let request =
            |job| ResendJob { job, reason: Words(reason.clone()), name: name.clone(), file: file.clone(), anyway };
        let created = match session.call(request(target.job.clone())).await {
            // After a retry, the key means the job that delivered it.
            Err(error) if is_refusal(&error, |refusal| refusal.code == "SeveralJobs") => {
                let delivery = session.call(ExplainJob { job: target.job }).await?.delivery;
                if delivery.state != DeliveryState::Delivered {
                    return Err(error);
                }
                session.call(request(delivery.job.to_string())).await?
            }
            answer => answer?,
        };
        let text = format!("Created: {}", created.sentence);
        waiting.after(&session, output, &created, text, &[created.about.job.id]).await
    }
}
