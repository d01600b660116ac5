//! `waybill job give-up`: a named person abandons a delivery, and says what happens to its rows.

use waybill_api::requests::attention::DismissJobs;
use waybill_api::requests::fields::Words;
use waybill_api::requests::periods::SkipPeriod;
use waybill_api::verbs as api;
use waybill_rules::job::status::Role;
use waybill_rules::verbs::RowsDecision;
use waybill_store::Timestamp;

use super::selection::Selection;
use crate::cli::arguments::{By, Tenant, job_name, timestamp, words};
use crate::cli::backend::{Backend, Session};
use crate::cli::output::{Ended, Output};
use crate::cli::verbs;

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct GiveUp {
    /// The job's delivery key or id. `waybill status` shows the id of an expected file that has no job.
    #[arg(value_parser = job_name, required_unless_present = "destination", conflicts_with = "OfDestination")]
    job: Option<String>,
    /// What to do with the delivery's rows. Required if the destination sends only new or changed rows.
    #[arg(long, value_enum, ignore_case = true)]
    rows: Option<Rows>,
    #[command(flatten)]
    selection: Selection,
    /// The reason, for the audit log.
    #[arg(long, value_name = "WORDS", value_parser = words, required_unless_present = "dry_run")]
    reason: Option<String>,
    /// Only show what would happen.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirm: verbs::Confirm,
    /// Unblock later jobs of an ordered destination even though this job's outcome is still unknown.
    #[arg(long, conflicts_with_all = ["rows", "destination"])]
    anyway: bool,
    #[command(flatten)]
    tenant: Tenant,
    #[command(flatten)]
    by: By,
    #[command(flatten, next_help_heading = "Instead of a single job")]
    many: OfDestination,
}

#[derive(Debug, clap::Args)]
struct OfDestination {
    /// Show all files of this destination that need attention, and ask before giving them up.
    #[arg(long, value_name = "NAME", conflicts_with = "confirm")]
    destination: Option<String>,
    /// Give them up without asking.
    #[arg(long, conflicts_with = "schedule")]
    yes: bool,
    /// Give up this schedule's periods that have no job. Also works for a removed schedule.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["rows", "dry_run"])]
    schedule: Option<String>,
    /// Only the period that starts at this time.
    #[arg(long, value_name = "TIME", value_parser = timestamp, requires = "schedule")]
    start: Option<Timestamp>,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Rows {
    /// Send the rows in the next file.
    Owed,
    /// Also send the rows in the delivered files of an incomplete set. Use it only if the partner discards those files.
    AllOwed,
    /// Write off all rows that the partner lacks. If some were retried, this needs --confirm.
    WrittenOff,
    /// Put each row on hold until its values change or, with several queries, until you decide.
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

    async fn one(&self, session: &Session, job: &str, output: Output) -> anyhow::Result<Ended> {
        let rows = self.rows.map(|rows| match rows {
            Rows::Owed => RowsDecision::Owed,
            Rows::AllOwed => RowsDecision::AllOwed,
            Rows::WrittenOff => RowsDecision::WrittenOff,
            Rows::Held => RowsDecision::Held,
        });
        let (reason, confirm) = (self.reason.clone().map(Words), self.confirm.code.clone());
        let request = api::GiveUp {
            job: job.to_owned(),
            rows,
            keys: self.selection.keys.clone(),
            key_file: self.selection.read_file()?,
            row_ids: None,
            reason,
            anyway: self.anyway,
            dry_run: self.dry_run,
            confirm,
        };
        verbs::print(output, &session.call(request).await?)
    }
}
