//! `waybill partner resume`: lets a destination's jobs continue, or says which confirmation they still wait for.
//!
//! Each confirmation has its own option, so a command that was meant for one wait never ends another.

use waybill_api::requests::fields::Words;
use waybill_api::requests::rows::YesOrNo;
use waybill_api::verbs as api;
use waybill_rules::job::status::Role;
use waybill_rules::verbs::Effect;
use waybill_store::Timestamp;

use crate::cli::arguments::{By, Tenant, timestamp, words};
use crate::cli::backend::Backend;
use crate::cli::output::{Ended, Output};
use crate::cli::verbs;

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Resume {
    /// The destination's name or id.
    destination: String,
    /// What you fixed, or how you know. It is needed to enable a disabled destination, and for each confirmation.
    #[arg(long, value_name = "WORDS", value_parser = words)]
    reason: Option<String>,
    /// Only show what would happen.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirm: verbs::Confirm,
    #[command(flatten)]
    tenant: Tenant,
    #[command(flatten)]
    by: By,
    #[command(flatten, next_help_heading = "Confirmations, if the command asks for one")]
    statement: Statement,
}

#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "flags of a command")]
struct Statement {
    /// The answer to the question about a new receiver, source or key. Yes keeps the ledger, and no sends every row again.
    #[arg(long, value_parser = ["yes", "no"], group = "one")]
    answer: Option<String>,
    /// Confirm that the ledger includes every row that was sent. Needed after a restore or a change of `row_key`.
    #[arg(long, group = "one")]
    rows_complete: bool,
    /// Resume without the check, or even though a directory has left its mount, or the ledger is missing the rows of a
    /// delivery that is known to have arrived.
    #[arg(long, conflicts_with = "runs")]
    anyway: bool,
    /// After a restore: the last run whose file may have reached the partner. Waybill then catches up on later runs.
    #[arg(long, value_name = "TIME", value_parser = timestamp, groups = ["one", "runs"])]
    last_run: Option<Timestamp>,
    /// Use the given time as the exact end of the partner's last period, even if no run is scheduled then. By default,
    /// the previous scheduled run is used.
    #[arg(long, requires = "last_run")]
    exactly: bool,
    /// Allow a schedule's queued jobs to use a query that changed after they were created.
    #[arg(long, groups = ["one", "runs"])]
    new_query: bool,
    /// Let a schedule send the rows that an earlier schedule sends too.
    #[arg(long, groups = ["one", "runs"])]
    allow_overlap: bool,
    /// The schedule that the confirmation is about. Not needed if there is only one.
    #[arg(long, value_name = "NAME", requires = "runs")]
    schedule: Option<String>,
}

impl Resume {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let Self { destination, reason, dry_run, confirm, tenant, by, statement } = self;
        let Statement { answer, rows_complete, anyway, last_run, exactly, new_query, allow_overlap, schedule } =
            statement;
        let session = backend.open(Role::Api, &tenant, (!dry_run).then_some(&by)).await?;
        let is_statement = answer.is_some() || rows_complete || last_run.is_some() || new_query || allow_overlap;
        let answer = answer.map(|word| if word == "yes" { YesOrNo::Yes } else { YesOrNo::No });
        let (reason, confirm) = (reason.map(Words), confirm.code);
        let mut request = api::Resume {
            destination,
            reason,
            answer,
            rows_complete,
            anyway,
            last_run,
            exactly,
            new_query,
            allow_overlap,
            schedule,
            dry_run,
            confirm,
        };
        // A person sees what would be sent a second time, and which other destinations a yes covers, before it happens.
        let has_terminal = output.require_terminal().is_ok();
        if is_statement && !dry_run && request.confirm.is_none() && (has_terminal || answer == Some(YesOrNo::Yes)) {
            let preview = session.call(api::Resume { dry_run: true, ..request.clone() }).await?;
            let plan = &preview.about.plan;
            let question = if plan.has(Effect::KeepLedger) && plan.steps.len() > 1 {
                let names: Vec<_> = plan.steps.iter().map(|step| step.name.as_str()).collect();
                output.notice(&format!(
                    "This answer covers {} destinations with the same query on the same database: {}.",
                    names.len(),
                    names.join(", ")
                ));
                Some("Keep the ledgers of all of them?".to_owned())
            } else {
                (!plan.sent.is_empty()).then(|| format!("{}\nSend those rows again?", preview.sentence))
            };
            if let Some(question) = question.filter(|_| has_terminal)
                && !output.confirms(&question)?
            {
                output.say("Nothing was changed.")?;
                return Ok(Ended::Refused);
            }
            request.confirm = Some(preview.about.plan_code);
        }
        let done = session.call(request).await?;
        verbs::print(output, &done)?;
        // Recording a confirmation is a success, even if the jobs still wait for another one.
        let is_blocked = done.about.more.get("is_blocked") == Some(&true.into());
        Ok(if is_blocked && !is_statement { Ended::Refused } else { Ended::Done })
    }
}
