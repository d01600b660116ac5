//! `waybill job resend`: a named person's decision to resend a file that has arrived, or may have.

use waybill_api::requests::fields::Words;
use waybill_api::verbs as api;
use waybill_rules::job::status::Role;

use super::Waiting;
use super::statements::Statements;
use crate::cli::arguments::{By, OneJob, UsageError, own};
use crate::cli::backend::Backend;
use crate::cli::output::{Ended, Output};
use crate::cli::verbs;

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Resend {
    #[command(flatten)]
    target: OneJob,
    /// The reason, for the audit log. Include why a duplicate would not harm the partner.
    #[arg(long, value_name = "WORDS", value_parser = own, required_unless_present = "dry_run")]
    reason: Option<String>,
    /// Send it under this name. A name without a folder stays in the folder of the original file.
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// For a set, send only the file with this name.
    #[arg(long, value_name = "NAME")]
    file: Option<String>,
    /// Send it although the outcome of the first copy is unknown, or the partner has accepted a part of it.
    #[arg(long)]
    anyway: bool,
    /// Only show what would be sent.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirm: verbs::Confirm,
    #[command(flatten)]
    waiting: Waiting,
    #[command(flatten)]
    by: By,
    #[command(flatten, next_help_heading = "With an unknown outcome, or without a stored copy")]
    statements: Statements,
}

impl Resend {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let Self { target, reason, name, file, anyway, dry_run, confirm, waiting, by, statements } = self;
        let Statements { cannot_upload, overwrite_agreement, file_removed, only_if_unsent, build_anew } = statements;
        let session = backend.open(Role::Api, &target.tenant, (!dry_run).then_some(&by)).await?;
        let (job, reason, confirm) = (target.job, reason.map(Words), confirm.code);
        let request = api::Resend {
            job,
            reason,
            name,
            file,
            anyway,
            cannot_upload,
            overwrite_agreement,
            file_removed,
            only_if_unsent,
            build_anew,
            dry_run,
            confirm,
        };
        if waiting.is_asked() && build_anew {
            let plan = session.call(api::Resend { dry_run: true, ..request.clone() }).await?.about.plan;
            if !plan.steps.iter().any(|step| step.effect.creates_job()) {
                let text = "the rows are sent with the next file, so there is no job to wait for; leave out --wait";
                return Err(UsageError(text.to_owned()).into());
            }
        }
        let done = session.call(request).await?;
        waiting.after(&session, output, &done, verbs::text(&done), &done.about.created_jobs).await
    }
}
