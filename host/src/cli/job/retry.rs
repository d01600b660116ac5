//! `waybill job retry`: sends what has not arrived. That is a failed file, the rows that a partner has refused, or a run
//! without a job. It never sends a file whose outcome is unknown.

use waybill_api::requests::fields::Words;
use waybill_api::requests::job_reads::ExplainJob;
use waybill_api::requests::periods::SendPeriod;
use waybill_api::requests::replacements::{GiveStandingOrder, ReplaceJob, ReplaceUnsent};
use waybill_api::requests::rows::ReleaseRows;
use waybill_operations::Action;
use waybill_operations::explain::DeliveryState;
use waybill_rules::job::status::{Role, Status};
use waybill_store::Timestamp;

use super::replace::{Statements, replace};
use super::replace_unsent::replace_unsent;
use super::{Waiting, offers};
use crate::cli::arguments::{By, Tenant, UsageError, job_name, timestamp, words};
use crate::cli::backend::{Backend, Session};
use crate::cli::output::{Ended, Output};

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Retry {
    /// The job's delivery key, its id, or enough of the id's beginning.
    #[arg(value_parser = job_name, required_unless_present = "destination", conflicts_with = "OfDestination")]
    job: Option<String>,
    /// The reason, for the record.
    #[arg(long, value_name = "WORDS", value_parser = words, required_unless_present = "dry_run")]
    reason: Option<String>,
    /// Only say what would be sent.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    waiting: Waiting,
    #[command(flatten)]
    tenant: Tenant,
    #[command(flatten)]
    by: By,
    #[command(flatten, next_help_heading = "In place of one job")]
    many: OfDestination,
    #[command(flatten, next_help_heading = "If the command asks for it")]
    statements: Statements,
}

#[derive(Debug, clap::Args)]
struct OfDestination {
    /// Retry all failed jobs of this destination of which nothing can have reached the partner.
    #[arg(long, value_name = "NAME", conflicts_with = "Statements")]
    destination: Option<String>,
    /// Only those that were created at this time or later.
    #[arg(long, value_name = "TIME", value_parser = timestamp, conflicts_with_all = ["schedule", "automatically"])]
    since: Option<Timestamp>,
    /// From now on, retry such jobs in your name, up to this many times each. This is a standing order, and 0 withdraws it.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u8).range(0..=10),
          conflicts_with_all = ["schedule", "dry_run", "wait"])]
    automatically: Option<u8>,
    /// Create the jobs of those runs of this schedule that got none.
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
            return output.done(&session.call(GiveStandingOrder { destination, times, reason }).await?, "");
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
        let story = session.call(ExplainJob { job }).await?;
        let sends = |action: &&Action| {
            matches!(action, Action::Replace { .. } | Action::ReleaseRows { .. } | Action::ReleaseRefusedRows { .. })
        };
        let replaced = match (offers::actions(&story).find(sends), story.delivery.state) {
            (
                Some(
                    action @ (Action::ReleaseRows { job, destination }
                    | Action::ReleaseRefusedRows { job, destination }),
                ),
                _,
            ) => {
                if self.statements != Statements::default() || self.waiting.is_asked() {
                    let text = "refused rows leave with the next file, so this creates no job; give only --reason, then use `waybill partner run`";
                    return Err(UsageError(text.to_owned()).into());
                }
                let request = ReleaseRows {
                    destination: destination.to_string(),
                    query: None,
                    keys: Vec::new(),
                    key_file: None,
                    job: Some(job.id.to_string()),
                    refused: matches!(action, Action::ReleaseRefusedRows { .. }),
                    anyway: false,
                    reason: Words(reason),
                    dry_run: self.dry_run,
                };
                return output.done(&session.call(request).await?, "");
            }
            (_, DeliveryState::Unknown | DeliveryState::Found) => {
                let why = "The partner may have this file, so nothing was created. Settle its outcome first.";
                return Err(offers::refusal("OutcomeUnknown", why, &story));
            }
            (_, DeliveryState::Delivered) => {
                let is_whole =
                    story.recommended.is_none() && story.standing.as_ref().is_none_or(|one| one.refused_rows == 0);
                let again = if is_whole { " `waybill job resend` sends it once more." } else { "" };
                let why = format!("The file is recorded as delivered, so nothing was created.{again}");
                return Err(offers::refusal("AlreadyDelivered", &why, &story));
            }
            (Some(Action::Replace { job, .. }), _) => job.id.to_string(),
            // The request knows best why a failed job cannot be replaced, and which file of a set is missing.
            _ if story.state.starts_with(Status::Failed.as_str())
                || story.delivery.state == DeliveryState::UnderWay =>
            {
                story.job.clone()
            }
            _ => return Err(offers::refusal("NotReplaceable", "This job cannot be retried.", &story)),
        };
        if self.dry_run {
            let step = story.next.iter().find(|step| matches!(step.action, Some(Action::Replace { .. })));
            let Some(step) = step else {
                return Err(offers::refusal("NotReplaceable", "This job cannot be retried now.", &story));
            };
            output.outcome(
                "DryRun",
                &format!("Nothing was created. {}", step.means),
                serde_json::json!({ "job": replaced }),
            )?;
            return Ok(Ended::Done);
        }
        let request = ReplaceJob { only_if_settled: true, ..self.statements.request(replaced, reason) };
        replace(session, request, self.waiting, output).await
    }
}
