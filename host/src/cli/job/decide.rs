//! Shows a person what is recorded and what their decision about an outcome means, before the decision is written.

use uuid::Uuid;
use waybill_api::Operation;
use waybill_api::requests::decisions;
use waybill_api::requests::fields::Done;
use waybill_rules::job::status::Role;

use crate::cli::arguments::{By, OneJob, own};
use crate::cli::backend::Backend;
use crate::cli::output::{Ended, Output};

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Deciding {
    #[command(flatten)]
    pub target: OneJob,
    /// The attempt that the decision applies to [default: the job's current attempt].
    #[arg(long, value_name = "UUID")]
    pub attempt: Option<Uuid>,
    /// The reason, for the audit log.
    #[arg(long, value_name = "WORDS", value_parser = own)]
    pub reason: String,
    /// Where to find the evidence: a ticket, an email, a log.
    #[arg(long, value_name = "REF", value_parser = own)]
    pub evidence: String,
    #[command(flatten)]
    pub by: By,
    /// Only show what is recorded and what the step means.
    #[arg(long)]
    pub dry_run: bool,
}

impl Deciding {
    /// Shows what is recorded and what the decision means, and then writes it. `request` is given the attempt, and whether
    /// it is a dry run.
    pub async fn run<O: Operation<Answer = Done<decisions::Decision>>>(
        &self,
        backend: &Backend,
        output: Output,
        request: impl Fn(Option<Uuid>, bool) -> O,
    ) -> anyhow::Result<Ended> {
        let session = backend.open(Role::Corrector, &self.target.tenant, Some(&self.by)).await?;
        let preview = session.call(request(self.attempt, true)).await?;
        self.show(&preview.about, output)?;
        if self.dry_run {
            output.done(&preview, "")
        } else {
            output.done(&session.call(request(Some(preview.about.attempt), false)).await?, "")
        }
    }

    pub fn show(&self, decision: &decisions::Decision, output: Output) -> anyhow::Result<()> {
        let decisions::Decision { attempt, was, stood, told, means, .. } = decision;
        if self.attempt.is_none() && !attempt.is_nil() {
            output.say(&format!("Using the job's current attempt, {attempt}."))?;
        }
        output.say(&format!("Recorded so far ({was}):"))?;
        for line in told {
            output.say(&format!("  {line}"))?;
        }
        output.say(&format!("  Status: {stood}\nThis step {means}\n"))
    }
}
