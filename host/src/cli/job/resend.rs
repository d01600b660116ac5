//! `waybill job resend`: a named person's decision to send a delivered file once more.

use std::time::Duration;

use waybill_api::requests::fields::Words;
use waybill_api::requests::resends::ResendJob;
use waybill_operations::Action;
use waybill_operations::command_line::command;
use waybill_rules::job::status::Role;

use super::watch::until_delivered;
use crate::cli::arguments::{By, OneJob, duration, own};
use crate::cli::backend::Backend;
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
    /// Send it although the partner has accepted a part of the first copy.
    #[arg(long)]
    anyway: bool,
    /// Wait until the file is delivered, or until a person is needed.
    #[arg(long)]
    wait: bool,
    /// Stop waiting after this time, such as 10min.
    #[arg(long, value_name = "TIME", value_parser = duration, requires = "wait")]
    timeout: Option<Duration>,
    #[command(flatten)]
    by: By,
}

impl Resend {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let Self { target, reason, name, file, anyway, wait, timeout, by } = self;
        let session = backend.open(Role::Api, &target.tenant, Some(&by)).await?;
        let created = session.call(ResendJob { job: target.job, reason: Words(reason), name, file, anyway }).await?;
        let job = created.about.job;
        let next = if wait { String::new() } else { format!("\nFollow it with: {}", command(&Action::Watch(job))) };
        output.answer(&created, || format!("Created: {}{next}", created.sentence))?;
        if wait { until_delivered(&session, job.id.to_string(), timeout, output).await } else { Ok(Ended::Done) }
    }
}
