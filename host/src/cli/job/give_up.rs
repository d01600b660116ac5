//! `waybill job give-up`: a named person ends a delivery, and says what becomes of its rows.

use waybill_api::requests::fields::Words;
use waybill_api::requests::holds::{GiveUpJob, ReleaseTurn};
use waybill_api::requests::job_reads::ExplainJob;
use waybill_api::requests::owed::DismissJobs;
use waybill_api::requests::periods::SkipPeriod;
use waybill_operations::explain::DeliveryState;
use waybill_operations::{Action, Message, OperationError, RefusalKind};
use waybill_rules::job::status::Role;
use waybill_store::Timestamp;
use waybill_store::rows::decisions::RowsDecision;

use super::{dismiss, offers};
use crate::cli::arguments::{By, Tenant, job_name, timestamp, words};
use crate::cli::backend::{Backend, Session, is_refusal};
use crate::cli::output::{Ended, Output};

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct GiveUp {
    /// The job's delivery key or id. `waybill status` shows the id of an expected file that has no job.
    #[arg(value_parser = job_name, required_unless_present = "destination", conflicts_with = "OfDestination")]
    job: Option<String>,
    /// What becomes of its rows. It is needed where each row is sent once, or when it changes.
    #[arg(long, value_enum, ignore_case = true)]
    rows: Option<Rows>,
    /// Why, for the record.
    #[arg(long, value_name = "WORDS", value_parser = words, required_unless_present = "dry_run")]
    reason: Option<String>,
    /// Only say what would happen.
    #[arg(long)]
    dry_run: bool,
    /// Let the later jobs of an ordered destination pass a job whose outcome is still unknown.
    #[arg(long, conflicts_with_all = ["dry_run", "rows", "destination"])]
    anyway: bool,
    #[command(flatten)]
    tenant: Tenant,
    #[command(flatten)]
    by: By,
    #[command(flatten, next_help_heading = "In place of one job")]
    many: OfDestination,
}

#[derive(Debug, clap::Args)]
struct OfDestination {
    /// Show all files of this destination that need a person, and ask before giving them up.
    #[arg(long, value_name = "NAME")]
    destination: Option<String>,
    /// Give them up without asking.
    #[arg(long, conflicts_with = "schedule")]
    yes: bool,
    /// Close the open periods of this schedule without a job, also those of a removed schedule.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["rows", "dry_run"])]
    schedule: Option<String>,
    /// Only the period that starts at this time.
    #[arg(long, value_name = "TIME", value_parser = timestamp, requires = "schedule")]
    start: Option<Timestamp>,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Rows {
    /// They go into the next file.
    Owed,
    /// They go into no file.
    WrittenOff,
    /// Each waits until its values change.
    Held,
}

impl GiveUp {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let must_ask = self.job.is_none() && self.many.schedule.is_none() && !self.many.yes && !self.dry_run;
        if must_ask {
            output.require_terminal()?;
        }
        let session = backend.open(Role::Api, &self.tenant, (!self.dry_run).then_some(&self.by)).await?;
        if let Some(job) = &self.job {
            return Box::pin(self.one(&session, job, output)).await;
        }
        let destination = self.many.destination.clone();
        if let Some(schedule) = self.many.schedule.clone() {
            let (destination, start) = (destination.unwrap_or_default(), self.many.start);
            let request = SkipPeriod { destination, schedule, start, reason: Words(self.reason()) };
            return output.done(&session.call(request).await?, "");
        }
        let request = DismissJobs { jobs: Vec::new(), destination, reason: Words(self.reason()), dry_run: true };
        let listed = session.call(request).await?;
        let files = &listed.about.answers;
        for one in files {
            output.say(&format!("{}: {}", one.delivery_key.as_ref().unwrap_or(&one.job), one.sentence))?;
        }
        if self.dry_run || files.is_empty() {
            return output.done(&listed, "");
        }
        if must_ask && !output.confirms("Give them up?")? {
            output.say("Nothing was given up.")?;
            return Ok(Ended::Refused);
        }
        let mut ended = Ended::Done;
        for one in files {
            output.say(&format!("\n{}", one.delivery_key.as_ref().unwrap_or(&one.job)))?;
            match Box::pin(self.one(&session, &one.job, output))
                .await
                .or_else(|error| crate::cli::refused(output, error))?
            {
                Ended::Done => {}
                other @ (Ended::NotFound | Ended::Refused | Ended::TryAgain) => ended = other,
            }
        }
        Ok(ended)
    }

    fn reason(&self) -> String {
        self.reason.clone().unwrap_or_else(|| "a dry run".to_owned())
    }

    /// All that can be given up of a file that may have arrived is its place in the order.
    async fn let_others_pass(&self, session: &Session, job: &str, output: Output) -> anyhow::Result<Ended> {
        if !self.anyway {
            let text = "The partner may have this file, so nothing was changed. Settle its outcome first. To let later jobs pass \
                        meanwhile, add --anyway. This one can then never be sent again.";
            return Err(OperationError::conflict("OutcomeUnknown", Message::new(text)).into());
        }
        let released = session.call(ReleaseTurn { job: job.to_owned(), reason: Words(self.reason()) }).await?;
        output.done(&released, " The partner may have its file, so it needs a person until you settle its outcome.")
    }

    async fn one(&self, session: &Session, job: &str, output: Output) -> anyhow::Result<Ended> {
        let story = match session.call(ExplainJob { job: job.to_owned() }).await {
            Ok(story) => Some(story),
            // It may be the id of an expected file, which has no job.
            Err(error) if !self.dry_run && is_refusal(&error, |refusal| refusal.kind == RefusalKind::NotFound) => None,
            Err(error) => return Err(error),
        };
        let (job, state) = story.as_ref().map_or((job, None), |story| (&story.job, Some(story.delivery.state)));
        let offered =
            |wanted: fn(&Action) -> bool| story.iter().flat_map(offers::actions).any(wanted) && self.rows.is_none();
        if state == Some(DeliveryState::Unknown) && offered(|action| matches!(action, Action::ReleaseTurn(_))) {
            return self.let_others_pass(session, job, output).await;
        }
        // Where nothing can leave, blocks or is owed, only the problem is left to close.
        let is_only_a_problem = story.is_none()
            || (state != Some(DeliveryState::AwaitsStandingOrder)
                && offered(|action| matches!(action, Action::Dismiss(_))));
        if is_only_a_problem && self.dry_run {
            let text =
                "Nothing was changed. Nothing of it can leave or blocks, so this would only say that it needs nobody.";
            let unnamed =
                waybill_operations::jobs::unexplained(story.as_ref().and_then(|story| story.standing.as_ref()));
            output.outcome("DryRun", &format!("{text}{unnamed}"), serde_json::json!({ "job": job }))?;
            return Ok(Ended::Done);
        }
        if is_only_a_problem {
            return dismiss::one(session, job.to_owned(), self.reason(), output).await;
        }
        let rows = self.rows.map(|rows| match rows {
            Rows::Owed => RowsDecision::Owed,
            Rows::WrittenOff => RowsDecision::WrittenOff,
            Rows::Held => RowsDecision::Held,
        });
        let request = GiveUpJob { job: job.to_owned(), rows, reason: Words(self.reason()), dry_run: self.dry_run };
        output.done(&session.call(request).await?, "")
    }
}
