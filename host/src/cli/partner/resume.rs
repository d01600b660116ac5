//! `waybill partner resume`: lets a destination's jobs go on, or says which statement they still wait for.
//!
//! Each statement has its own option. So a command that was meant for one wait never ends another one.

use serde_json::json;
use waybill_api::requests::destinations::{EnableDestination, ResumeDestination, ShowDestination};
use waybill_api::requests::fields::{Done, Words};
use waybill_api::requests::periods::ApproveQuery;
use waybill_api::requests::rows::{ConfirmRows, YesOrNo};
use waybill_api::requests::schedules::{ListSchedules, ResumeSchedule, ScheduleSummary};
use waybill_api::requests::serial::ShowSerial;
use waybill_operations::destination_profile::DestinationProfile;
use waybill_rules::job::status::Role;
use waybill_store::Timestamp;

use crate::cli::arguments::{By, Tenant, UsageError, timestamp, words};
use crate::cli::backend::{Backend, Session};
use crate::cli::output::{Ended, Output};

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Resume {
    /// The destination's name or id.
    destination: String,
    /// What you fixed, or how you know. It is needed to enable a disabled destination, and for each statement.
    #[arg(long, value_name = "WORDS", value_parser = words)]
    reason: Option<String>,
    #[command(flatten)]
    tenant: Tenant,
    #[command(flatten)]
    by: By,
    #[command(flatten, next_help_heading = "Statements, if the command asks for one")]
    statement: Statement,
}

#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "flags of a command")]
struct Statement {
    /// The answer to the question about a new receiver, source or key. Yes always means that rows which have left still count as sent.
    #[arg(long, value_parser = ["yes", "no"], groups = ["one", "rows"], requires = "reason")]
    answer: Option<String>,
    /// The record of rows lacks no row that has left. This is needed after a restore, or with a new `row_key`.
    #[arg(long, groups = ["one", "rows"], requires = "reason")]
    rows_complete: bool,
    /// State that although the record lacks the rows of a delivery that is known to have arrived.
    #[arg(long, requires = "rows")]
    anyway: bool,
    /// After a restore: the last run whose file may have reached the partner. Later ones are made up for.
    #[arg(long, value_name = "TIME", value_parser = timestamp, groups = ["one", "runs"], requires = "reason")]
    last_run: Option<Timestamp>,
    /// The partner's last period ends at that very time, although the schedule has no run then. Otherwise the run before it counts.
    #[arg(long, requires = "last_run")]
    exactly: bool,
    /// Queued jobs of a schedule may use the query that was changed after their creation.
    #[arg(long, groups = ["one", "runs"], requires = "reason")]
    new_query: bool,
    /// The schedule that the statement is about. Not needed if there is only one.
    #[arg(long, value_name = "NAME", requires = "runs")]
    schedule: Option<String>,
}

impl Resume {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let session = backend.open(Role::Api, &self.tenant, Some(&self.by)).await?;
        let (destination, statement) = (self.destination.clone(), &self.statement);
        let reason = Words(self.reason.clone().unwrap_or_default());
        if statement.answer.is_some() || statement.rows_complete {
            let answer = statement.answer.as_ref().map(|word| if word == "yes" { YesOrNo::Yes } else { YesOrNo::No });
            let done = session.call(ConfirmRows { destination, answer, anyway: statement.anyway, reason }).await?;
            return self.report(&session, &done, true, output).await;
        }
        if let Some(last) = statement.last_run {
            let (schedule, exactly) = (self.schedule(&session).await?, statement.exactly);
            let done = session.call(ResumeSchedule { destination, schedule, last, exactly, reason }).await?;
            return self.report(&session, &done, true, output).await;
        }
        if statement.new_query {
            let schedule = self.schedule(&session).await?;
            let done = session.call(ApproveQuery { destination, schedule, reason }).await?;
            return self.report(&session, &done, true, output).await;
        }
        let request = ResumeDestination {
            destination: destination.clone(),
            reason: self.reason.clone().map(Words),
            keep_disabled: true,
        };
        let resumed = session.call(request).await?;
        if resumed.about.disabled && self.reason.is_some() {
            let enabled = session.call(EnableDestination { destination, reason }).await?;
            return self.report(&session, &enabled, false, output).await;
        }
        let ended = self.report(&session, &resumed, false, output).await?;
        Ok(if resumed.about.woken.is_some() { ended } else { Ended::Refused })
    }

    /// Prints what was done, and what the jobs still wait for. A recorded statement is a success even then.
    async fn report<T: serde::Serialize>(
        &self,
        session: &Session,
        done: &Done<T>,
        is_statement: bool,
        output: Output,
    ) -> anyhow::Result<Ended> {
        let waits = self.waits(session).await?;
        let mut about = serde_json::to_value(&done.about)?;
        if let Some(about) = about.as_object_mut() {
            about.insert("still_waits_for".to_owned(), json!(waits));
        }
        let sentence = waits.iter().fold(done.sentence.clone(), |text, wait| text + "\n\nStill waiting: " + wait);
        output.outcome(&done.outcome, &sentence, about)?;
        Ok(if is_statement || waits.is_empty() { Ended::Done } else { Ended::Refused })
    }

    async fn waits(&self, session: &Session) -> anyhow::Result<Vec<String>> {
        let profile = session.call(ShowDestination { destination: self.destination.clone() }).await?;
        let mut waits: Vec<_> = profile.rows_question().into_iter().collect();
        for one in schedules(session, &profile).await? {
            let problem = one.problem.filter(|_| one.held || one.jobs_with_changed_query > 0);
            waits.extend(problem.map(|problem| format!("the schedule {}, because {problem}.", one.name)));
        }
        if profile.numbered {
            let counter = session.call(ShowSerial { destination: self.destination.clone(), date: None }).await?;
            if counter.outcome == "Held" {
                waits.push(format!("{} Use `waybill partner serial --last`.", counter.sentence));
            }
        }
        Ok(waits)
    }

    async fn schedule(&self, session: &Session) -> anyhow::Result<String> {
        if let Some(named) = &self.statement.schedule {
            return Ok(named.clone());
        }
        let profile = session.call(ShowDestination { destination: self.destination.clone() }).await?;
        let names: Vec<_> = schedules(session, &profile).await?.into_iter().map(|one| one.name).collect();
        match names.as_slice() {
            [only] => Ok(only.clone()),
            [] => Err(UsageError("the destination has no schedule".to_owned()).into()),
            several => Err(UsageError(format!("name one of {} with --schedule", several.join(", "))).into()),
        }
    }
}

async fn schedules(session: &Session, profile: &DestinationProfile) -> anyhow::Result<Vec<ScheduleSummary>> {
    let mut all = session.call(ListSchedules { runs: Some(0) }).await?;
    all.retain(|one| one.destination == profile.summary.destination && !one.removed);
    Ok(all)
}
