//! `waybill database`: after a restore or failover, which jobs are held back, and releasing them.

use anyhow::bail;
use serde_json::json;
use uuid::Uuid;
use waybill_operations::database;
use waybill_operations::words::counted;
use waybill_rules::job::status::Role;
use waybill_service::app;
use waybill_service::config::Config;
use waybill_store::{self as store, Acceptance, LossOf};

use super::Ended;
use super::arguments::By;
use super::output::Output;

#[derive(Debug, clap::Subcommand)]
pub(super) enum DatabaseCommand {
    /// Show the database's identity, and how many jobs are held back since a restore or failover.
    #[command(after_help = "Example:\n  waybill database show")]
    Show,
    /// State what a restored or failed-over database lost, and release the jobs that are held back. This is final.
    #[command(after_help = "Examples:\n  \
waybill database accept --job 018f… --lost 'nothing: the partner confirmed that the file never came' --fences-intact --as ada@example.com\n  \
waybill database accept --all --lost 'at most 30 s before 14:05; partners were asked' --as ada@example.com\n  \
waybill database accept --all --standing --fences-intact --lost 'nothing: the standby is synchronous' --as ada@example.com\n\n\
Hosts then claim and requeue the jobs again. What happens to interrupted deliveries without a recorded publish depends on \
--fences-intact. Without it, their outcome stays unknown, because that record may be what was lost. With it, they count as not \
delivered and may be sent again: if you are wrong, a partner gets a file twice. Use it only if no commit was lost, or after \
asking the partners.\n\n\
Exit code 0: recorded; 3: no such job; 4: the job is not held back. To see what is: waybill database show")]
    Accept(Accept),
}

#[derive(Debug, clap::Args)]
pub(super) struct Accept {
    /// Release only this job.
    #[arg(long, value_name = "UUID", conflicts_with = "all")]
    job: Option<Uuid>,
    /// Release all jobs that are held back.
    #[arg(long, required_unless_present = "job")]
    all: bool,
    /// What was lost, for the record; if nothing, why not.
    #[arg(long, value_name = "WORDS")]
    lost: String,
    #[command(flatten)]
    by: By,
    /// State that no record of a publish was lost, so that a missing one proves again that nothing was published.
    #[arg(long)]
    fences_intact: bool,
    /// Also accept later failovers of this system, because its standby is synchronous.
    #[arg(long, conflicts_with = "job")]
    standing: bool,
}

impl DatabaseCommand {
    pub async fn run(self, config: &Config, embedded: bool, output: Output) -> anyhow::Result<Ended> {
        let role = match &self {
            Self::Show => Role::Reader,
            Self::Accept(_) => Role::Corrector,
        };
        let pool = app::connect(config, embedded, role).await?;
        let ended = match self {
            Self::Show => show(&pool, output).await,
            Self::Accept(command) => command.run(&pool, output).await,
        };
        pool.close().await;
        ended
    }
}

async fn show(pool: &store::Pool, output: Output) -> anyhow::Result<Ended> {
    let state = database::state(pool).await?;
    let held = state.held_back;
    let document = json!({
        "system": state.system.to_string(), "timeline": state.timeline, "standing": state.standing,
        "waiting": { "queued": held.queued, "owned": held.owned, "unproven": held.unproven, "total": held.total() },
    });
    output.answer(&document, || {
        let standing = if state.standing { "accepted automatically" } else { "hold jobs back until someone accepts them" };
        let waiting = if held.total() == 0 {
            "no jobs".to_owned()
        } else {
            format!(
                "{}, created or claimed before a restore or failover: {} queued, {} running or delivering, {} with an unknown outcome\n\
                 To release them: waybill database accept --help",
                counted(held.total().unsigned_abs(), "job"),
                held.queued,
                held.owned,
                held.unproven
            )
        };
        format!(
            "system     {}\ntimeline   {}\nfailovers  {standing}\nheld back  {waiting}",
            state.system, state.timeline
        )
    })?;
    Ok(Ended::Done)
}

impl Accept {
    async fn run(self, pool: &store::Pool, output: Output) -> anyhow::Result<Ended> {
        if self.lost.trim().is_empty() {
            bail!("--lost must say what was lost; nothing was recorded")
        }
        let of = self.job.map_or(LossOf::All { standing: self.standing }, LossOf::Job);
        let acceptance =
            Acceptance { of, fences_intact: self.fences_intact, statement: self.lost, accepted_by: self.by.name };
        let accepted = database::accept(pool, acceptance).await;
        let sentence = accepted.map_err(|error| error.with("job", json!(self.job)))?;
        output.outcome("Recorded", &sentence, json!({ "job": self.job }))?;
        Ok(Ended::Done)
    }
}
