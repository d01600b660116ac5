//! `waybill database`: after a restore or failover, shows which jobs recovery mode has paused, and lets them continue.

use waybill_api::requests::database;
use waybill_api::requests::fields::Words;
use waybill_operations::recover::database::Automation;
use waybill_operations::text::words::counted;

use crate::cli::arguments::{By, Tenant, words};
use crate::cli::backend::Backend;
use crate::cli::output::{Ended, Output};

#[derive(Debug, clap::Subcommand)]
pub(super) enum DatabaseCommand {
    /// Show the database's identity, and what is paused after a restore or failover.
    #[command(after_help = "Example:\n  waybill database show")]
    Show,
    /// Declare that the database was restored. This starts recovery mode, which pauses all jobs.
    #[command(
        after_help = "Example:\n  waybill database restored --reason 'snapshot of 02:00' --as ada@example.com\n\n\
Run it after every restore, before a host connects: not every kind of restore can be detected automatically."
    )]
    Restored {
        /// What was restored, for the audit log.
        #[arg(long, value_name = "WORDS", value_parser = words)]
        reason: String,
        #[command(flatten)]
        by: By,
    },
    /// Recover the deliveries that a restore lost from the hosts' journals, and resume jobs.
    #[command(after_help = "Example:\n  waybill database recover --as ada@example.com\n\n\
Start the hosts first, so that they upload their journals. This shows one plan, and asks before it changes \
anything.\n\nExit code 0: recovery mode has ended, or this was a dry run; 4: jobs are still paused, or there was \
nothing to recover.")]
    Recover(super::recover::Recover),
    /// Accept the data loss from a restore or failover, and resume the paused jobs. This cannot be undone.
    #[command(after_help = "Examples:\n  waybill database accept --job PO-4711 --lost 'nothing: the partner \
confirmed that the file never came' --fences-intact --as ada@example.com\n  waybill database accept --all --lost \
'at most 30 s before 14:05; partners were asked' --as ada@example.com\n  waybill database accept --all --standing \
--fences-intact --lost 'nothing: the standby is synchronous' --as ada@example.com\n\n\
Run `waybill database recover` first: after a restore, this is needed only if a host's journal is missing.\n\n\
Hosts then send the jobs that are queued or running, even if they were delivered in the time that was lost; \
--dry-run lists them. What happens to interrupted deliveries without a recorded publish depends on \
--fences-intact. Without it, their outcome stays unknown, because that record may be what was lost. With it, they \
count as not delivered and may be sent again: if you are wrong, a partner gets a file twice. Use it only if no \
commit was lost, or after asking the partners.\n\n\
Schedules, counters, automatic retries and ledgers stay paused: each needs its own confirmation, and the output \
shows the command. Only --standing with --fences-intact, which says that failovers lose nothing, resumes them \
too.\n\nExit code 0: recorded; 3: no such job; 4: the job is not paused. To list paused jobs: waybill database \
show")]
    Accept(Accept),
}

#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "flags of a command")]
pub(super) struct Accept {
    /// Resume only this job: its full id or, while there is one tenant, its delivery key.
    #[arg(long, value_name = "UUID", conflicts_with = "all")]
    job: Option<String>,
    /// Resume all jobs that are paused.
    #[arg(long, required_unless_present = "job")]
    all: bool,
    /// What was lost, for the audit log; if nothing, why not.
    #[arg(long, value_name = "WORDS")]
    lost: String,
    #[command(flatten)]
    by: By,
    /// Confirm that the database lost no record of a file being published. Interrupted jobs without such a record then
    /// count as not delivered and may be sent again.
    #[arg(long)]
    fences_intact: bool,
    /// Also accept later failovers of this system, because its standby is synchronous.
    #[arg(long, conflicts_with = "job")]
    standing: bool,
    /// Only show what would start, and what would keep waiting.
    #[arg(long)]
    dry_run: bool,
}

impl DatabaseCommand {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        match self {
            Self::Show => show(&backend.ask(&Tenant::NONE, None, database::ShowDatabase {}).await?, output),
            Self::Restored { reason, by } => show(
                &backend.ask(&Tenant::NONE, Some(&by), database::DeclareRestore { reason: Words(reason) }).await?,
                output,
            ),
            Self::Recover(recover) => Box::pin(recover.run(backend, output)).await,
            Self::Accept(Accept { job, all, lost, by, fences_intact, standing, dry_run }) => {
                anyhow::ensure!(!lost.trim().is_empty(), "--lost must say what was lost; nothing was recorded");
                let request = database::AcceptLoss { job, all, lost: Words(lost), fences_intact, standing, dry_run };
                let accepted = backend.ask(&Tenant::NONE, Some(&by), request).await?;
                let effect = &accepted.about.effect;
                let lists = [
                    listed(&effect.will_be_sent),
                    section(
                        "These jobs keep waiting until you resume them or evidence is found:",
                        &listed(&effect.keep_waiting),
                    ),
                    section("These keys are not recorded as delivered:", &listed(&effect.undelivered)),
                    automation(&effect.automation),
                ];
                output.done(&accepted, &lists.concat())
            }
        }
    }
}

fn show(state: &database::DatabaseState, output: Output) -> anyhow::Result<Ended> {
    let (held, on_hold) = (&state.waiting, state.on_hold);
    output.answer(state, || {
        let standing =
            if state.standing { "accepted automatically" } else { "pause jobs until someone accepts the failover" };
        let waiting = if held.total == 0 && !on_hold {
            "no jobs".to_owned()
        } else {
            let undelivered = section(
                "These keys are not recorded as delivered, but may have been retried in the period missing from the \
                 database:",
                &listed(&state.undelivered),
            );
            format!(
                "{} since a restore or failover: {} queued, {} running or delivering, {} with an unknown \
                 outcome{}{}{undelivered}\n\
                 Each may have been delivered: waybill job explain JOB\n\
                 If a journal is missing, ask the partners, and resume the remaining jobs: waybill database \
                 accept --help",
                counted(held.total.unsigned_abs(), "job"),
                held.queued,
                held.owned,
                held.unproven,
                if on_hold { "; new jobs wait too" } else { "" },
                listed(&state.jobs)
            )
        };
        let environment = state.environment.map_or_else(
            || "destinations without an environment".to_owned(),
            |environment| format!("the environment {environment}"),
        );
        let next = if on_hold {
            "Start the hosts, and run: waybill database recover\nYou need the steps below only if a host's journal is missing.\n\n"
        } else {
            ""
        };
        format!(
            "{next}serves     {environment}\n\
             system     {}\ntimeline   {}\n\
             failovers  {standing}\npaused     {waiting}{}",
            state.system, state.timeline, automation(&state.automation)
        )
    })?;
    Ok(Ended::Done)
}

/// A line for each job, for checking with the partners.
fn listed(jobs: &[waybill_store::HeldJob]) -> String {
    let line = |job: &waybill_store::HeldJob| {
        format!("\n  {}  {}  {}  key {}", job.job, job.status, job.destination_name, job.delivery_key)
    };
    jobs.iter().map(line).collect()
}

fn automation(automation: &Automation) -> String {
    let lines = automation.lines().into_iter().fold(String::new(), |text, line| text + "\n  " + &line.text);
    section("Schedules, serial numbers, automatic retries and ledgers:", &lines)
}

/// A heading with its lines, or nothing if there are no lines.
fn section(heading: &str, lines: &str) -> String {
    if lines.is_empty() { String::new() } else { format!("\n{heading}{lines}") }
}
