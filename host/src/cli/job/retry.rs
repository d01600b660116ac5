//! `waybill job retry`: sends what has not arrived. That is a failed file, the rows that a partner has refused, or a run
//! without a job. It never sends a file whose outcome is unknown.

use waybill_api::requests::fields::Words;
use waybill_api::requests::periods::SendPeriod;
use waybill_api::requests::replacements::{ReplaceUnsent, SetAutomaticRetry};
use waybill_api::verbs as api;
use waybill_rules::job::status::Role;
use waybill_store::Timestamp;

use super::Waiting;
use super::replace_unsent::replace_unsent;
use super::selection::Selection;
use super::statements::Statements;
use crate::cli::arguments::{By, Tenant, UsageError, job_name, timestamp, words};
use crate::cli::backend::{Backend, Session};
use crate::cli::output::{Ended, Output};
use crate::cli::verbs;

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Retry {
    /// The job's delivery key, id, or a unique prefix of the id.
    #[arg(value_parser = job_name, required_unless_present = "destination", conflicts_with = "OfDestination")]
    job: Option<String>,
    /// The reason, for the audit log.
    #[arg(long, value_name = "WORDS", value_parser = words, required_unless_present = "dry_run")]
    reason: Option<String>,
    #[command(flatten)]
    selection: Selection,
    /// Only show what would be sent.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirm: verbs::Confirm,
    #[command(flatten)]
    waiting: Waiting,
    #[command(flatten)]
    tenant: Tenant,
    #[command(flatten)]
    by: By,
    #[command(flatten, next_help_heading = "Instead of a single job")]
    many: OfDestination,
    #[command(flatten, next_help_heading = "If the command asks for it")]
    statements: Statements,
}

#[derive(Debug, clap::Args)]
struct OfDestination {
    /// Retry all failed jobs of this destination that cannot have reached the partner.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["Statements", "confirm"])]
    destination: Option<String>,
    /// Only those that were created at this time or later.
    #[arg(long, value_name = "TIME", value_parser = timestamp, conflicts_with_all = ["schedule", "automatically"])]
    since: Option<Timestamp>,
    /// Automatically retry future failures that cannot have reached the partner, up to this many times each. Retries
    /// are recorded under your name. Use 0 to turn them off.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u8).range(0..=10),
          conflicts_with_all = ["schedule", "dry_run", "wait"])]
    automatically: Option<u8>,
    /// Create the missing jobs for this schedule's runs.
    #[arg(long, value_name = "NAME", conflicts_with = "dry_run")]
    schedule: Option<String>,
    /// Only the run whose period starts at this time.
    #[arg(long, value_name = "TIME", value_parser = timestamp, requires = "schedule")]
    start: Option<Timestamp>,
    /// The delivery key of that run's job.
    #[arg(long, requires = "schedule")]
    key: Option<String>,
}

impl Retry {
    pub async fn run(mut self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let session = backend.open(Role::Api, &self.tenant, (!self.dry_run).then_some(&self.by)).await?;
        let reason = self.reason.take().unwrap_or_else(|| "a dry run".to_owned());
        if let Some(job) = self.job.take() {
            return Box::pin(self.one(&session, job, reason, output)).await;
        }
        let OfDestination { destination, since, automatically, schedule, start, key } = self.many;
        let (destination, reason) = (destination.unwrap_or_default(), Words(reason));
        if let Some(times) = automatically {
            return output.done(&session.call(SetAutomaticRetry { destination, times, reason }).await?, "");
        }
        if let Some(schedule) = schedule {
            let done = session.call(SendPeriod { destination, schedule, start, delivery_key: key, reason }).await?;
            let text = format!("{}: {}", done.outcome, done.sentence);
            return self.waiting.after(&session, output, &done, text, &done.about.jobs).await;
        }
        let request = ReplaceUnsent { destination, since, reason, dry_run: self.dry_run };
        replace_unsent(&session, request, self.waiting, output).await
    }

    async fn one(self, session: &Session, job: String, reason: String, output: Output) -> anyhow::Result<Ended> {
        let Statements { cannot_upload, overwrite_agreement, file_removed, only_if_unsent, build_anew } =
            self.statements;
        let (reason, dry_run, confirm) = (Some(Words(reason)), self.dry_run, self.confirm.code);
        let mut request = api::Retry {
            job,
            reason,
            key_file: self.selection.read_file()?,
            keys: self.selection.keys,
            row_ids: None,
            cannot_upload,
            overwrite_agreement,
            file_removed,
            only_if_unsent,
            build_anew,
            dry_run,
            confirm,
        };
        if self.waiting.is_asked() {
            let plan = session.call(api::Retry { dry_run: true, ..request.clone() }).await?.about.plan;
            if !plan.steps.iter().any(|step| step.effect.creates_job()) {
                let text = "refused rows are sent with the next file, so there is no job to wait for; leave out --wait";
                return Err(UsageError(text.to_owned()).into());
            }
        }
        if !request.dry_run && request.confirm.is_none() && output.require_terminal().is_ok() {
            let shown = session.call(api::Retry { dry_run: true, ..request.clone() }).await?;
            if shown.about.plan.duplicates > 0 || !shown.about.plan.once_accepted.is_empty() {
                output.say(&waybill_operations::verbs::wording::lines(&shown.about.plan).join("\n"))?;
                if !output.confirms("\nSend these rows again?")? {
                    output.say("Nothing was changed.")?;
                    return Ok(Ended::Refused);
                }
                request.confirm = Some(shown.about.plan_code);
            }
        }
        let done = session.call(request).await?;
        self.waiting.after(session, output, &done, verbs::text(&done), &done.about.created_jobs).await
    }
}
