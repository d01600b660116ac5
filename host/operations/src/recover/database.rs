//! Recovery mode after a database restore or failover: what it blocks, and how a person accepts the loss to unblock it.
//!
//! In the names here, the "hold" is recovery mode, a "held" job is blocked by it, and a "standing order" is an
//! automatic retry.

use std::collections::HashSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_rules::job::status::Status;
use waybill_rules::rows::RowsWait;
use waybill_rules::schedule::Missed;
use waybill_store::{
    self as store, CounterInHold, DatabaseState, HeldJob, Hold, LossAcceptance, LossAcceptanceOutcome, LossOf,
    OrderInHold, Pool, RowsInHold,
};

use crate::actions::message::Message;
use crate::error::OperationError;
use crate::text::words::counted;

/// Most runs that are listed for one schedule.
const MOST_RUNS: usize = 100;
/// Most runs or keys that one sentence names.
const MOST_NAMED: usize = 10;

/// What creates or numbers jobs by itself, and is affected by a restore or failover.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Automation {
    pub schedules: Vec<ScheduleInHold>,
    pub counters: Vec<CounterInHold>,
    #[serde(rename = "standing_orders")]
    pub automatic_retries: Vec<OrderInHold>,
    /// The destinations whose ledger filters out rows that were already sent.
    #[serde(default)]
    pub rows: Vec<RowsInHold>,
}

/// A schedule after a restore or failover.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct ScheduleInHold {
    pub tenant: Uuid,
    pub destination: Uuid,
    pub destination_name: String,
    pub name: String,
    /// The first 100 runs that are due and have no job on record. Each may have been delivered in the time that was lost.
    pub missed_runs: Vec<String>,
    /// More runs are due than are listed.
    pub more_runs: bool,
    /// The runs would get one job together.
    pub merged: bool,
    /// It creates no job until a person has stated its last run.
    pub waits: bool,
}

/// What accepting the loss changes.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Effect {
    /// Unblocked jobs that are queued or running.
    pub will_be_sent: Vec<HeldJob>,
    /// The other blocked jobs. They stay in recovery mode, or they were interrupted and wait for evidence.
    pub keep_waiting: Vec<HeldJob>,
    /// Unblocked keys that are not recorded as delivered. By accepting, you confirm that no replacement delivered them
    /// in the lost time.
    pub undelivered: Vec<HeldJob>,
    #[serde(flatten)]
    pub automation: Automation,
}

/// One entry of [`Automation`], in words.
pub struct AutomationLine {
    pub tenant: Uuid,
    pub destination: Uuid,
    pub waits: bool,
    pub text: String,
}

/// The database's identity, and how many jobs recovery mode blocks.
pub async fn state(pool: &Pool) -> Result<DatabaseState, OperationError> {
    Ok(store::database_state(pool).await?)
}

/// Records that the database was restored. Recovery mode then blocks every job.
pub async fn declare_restore(pool: &Pool, reason: &str, by: &str) -> Result<(), OperationError> {
    Ok(store::declare_restore(pool, reason, by).await?)
}

/// The effect of accepting the loss, computed from the state of recovery mode `before` and `after` that.
pub async fn effect(pool: &Pool, before: &Hold, after: &Hold) -> Result<Effect, OperationError> {
    let still_held: HashSet<Uuid> = after.jobs.iter().chain(&after.undelivered).map(|held| held.job).collect();
    let is_released = |held: &HeldJob| !still_held.contains(&held.job);
    let (will_be_sent, keep_waiting) = before
        .jobs
        .iter()
        .cloned()
        .partition(|held| is_released(held) && matches!(held.status.parse(), Ok(Status::Queued | Status::Running)));
    let undelivered = before.undelivered.iter().filter(|held| is_released(held)).cloned().collect();
    Ok(Effect { will_be_sent, keep_waiting, undelivered, automation: automation(pool, before, after).await? })
}

/// The schedules, counters, automatic retries and ledgers that recovery mode affects in the state `before`, each with
/// its status in the state `after`.
pub async fn automation(pool: &Pool, before: &Hold, after: &Hold) -> Result<Automation, OperationError> {
    let tenants: Vec<_> = store::all_destinations(pool).await?.into_iter().map(|one| (one.id, one.tenant)).collect();
    let mut schedules = Vec::new();
    for state in store::schedules::list(pool, None).await? {
        let id = (state.destination, state.schedule.name.clone());
        let Some(&(_, tenant)) = tenants.iter().find(|(destination, _)| *destination == state.destination) else {
            continue;
        };
        if state.is_removed() || !(before.installation || before.schedules.contains(&id)) {
            continue;
        }
        let zone = state.schedule.zone();
        let due =
            state.schedule.after(state.last.unwrap_or(state.since).max(state.since)).take_while(|at| *at <= state.now);
        let mut missed_runs: Vec<_> = due.take(MOST_RUNS + 1).map(|at| zone.rfc_3339(at)).collect();
        let more_runs = missed_runs.len() > MOST_RUNS;
        missed_runs.truncate(MOST_RUNS);
        schedules.push(ScheduleInHold {
            tenant,
            destination: state.destination,
            destination_name: state.destination_name,
            waits: after.schedules.contains(&id),
            name: id.1,
            missed_runs,
            more_runs,
            merged: state.schedule.missed == Missed::Merge,
        });
    }
    let counter_waited = |destination| before.counters.iter().any(|one| one.destination == destination && one.waits);
    let order_waited =
        |destination| before.automatic_retries.iter().any(|one| one.destination == destination && one.waits);
    let rows_waited =
        |destination| before.rows.iter().any(|one| one.destination == destination && one.waits_because.is_some());
    Ok(Automation {
        schedules,
        rows: after.rows.iter().filter(|one| before.installation || rows_waited(one.destination)).cloned().collect(),
        counters: after
            .counters
            .iter()
            .filter(|one| before.installation || counter_waited(one.destination))
            .cloned()
            .collect(),
        automatic_retries: after
            .automatic_retries
            .iter()
            .filter(|one| before.installation || order_waited(one.destination))
            .cloned()
            .collect(),
    })
}

impl Automation {
    /// Whether each entry waits, and what it would do.
    pub fn lines(&self) -> Vec<AutomationLine> {
        let schedules = self.schedules.iter().map(|one| {
            let (destination, name) = (&one.destination_name, &one.name);
            let (state, verb) = if one.waits {
                (format!("waits for `waybill partner resume {destination} --schedule {name} --last-run TIME`"), "would")
            } else {
                ("continues".to_owned(), "will")
            };
            let runs = if one.missed_runs.is_empty() {
                "No run is due.".to_owned()
            } else {
                let more = if one.more_runs { "more than " } else { "" };
                let jobs = if one.merged { " in one job" } else { "" };
                let count = counted(one.missed_runs.len() as u64, "run");
                format!("It {verb} catch up on {more}{count}{jobs}: {}.", named(&one.missed_runs))
            };
            let text = format!("The schedule {name} of {destination} {state}. {runs}");
            AutomationLine { tenant: one.tenant, destination: one.destination, waits: one.waits, text }
        });
        let counters = self.counters.iter().map(|one| {
            let destination = &one.destination_name;
            let state = if one.waits {
                format!(
                    "waits for `waybill partner serial {destination} --last NUMBER`, and so do jobs that need a \
                     serial number"
                )
            } else {
                "continues".to_owned()
            };
            let last = one.last.map_or_else(
                || "No number is recorded.".to_owned(),
                |last| format!("The last recorded number is {last}."),
            );
            let text = format!("The counter of {destination} {state}. {last}");
            AutomationLine { tenant: one.tenant, destination: one.destination, waits: one.waits, text }
        });
        let orders = self.automatic_retries.iter().map(|one| {
            let (destination, keys) = (&one.destination_name, named(&one.delivery_keys));
            let state = if one.waits {
                format!("waits for `waybill job retry --destination {destination} --automatically {}`", one.times)
            } else {
                "continues".to_owned()
            };
            let keys = match (one.delivery_keys.is_empty(), one.waits) {
                (true, _) => "It covers no failed delivery.".to_owned(),
                (false, true) => {
                    format!("It would have retried these deliveries, which you must now decide about: {keys}.")
                }
                (false, false) => format!("It will retry these deliveries: {keys}."),
            };
            let text = format!("Automatic retry for {destination} {state}. {keys}");
            AutomationLine { tenant: one.tenant, destination: one.destination, waits: one.waits, text }
        });
        schedules.chain(counters).chain(orders).chain(self.rows.iter().map(line_of_rows)).collect()
    }

    /// Sentences that count what goes on and what waits. Each begins with a space.
    pub fn summary(&self) -> String {
        let count = |waits: bool| {
            let counts = [
                (self.schedules.iter().filter(|one| one.waits == waits).count(), "schedule"),
                (self.counters.iter().filter(|one| one.waits == waits).count(), "counter"),
                (self.automatic_retries.iter().filter(|one| one.waits == waits).count(), "automatic retry rule"),
                (self.rows.iter().filter(|one| one.waits_because.is_some() == waits).count(), "ledger"),
            ];
            let named =
                counts.into_iter().filter(|(count, _)| *count > 0).map(|(count, what)| counted(count as u64, what));
            named.collect::<Vec<_>>().join(", ")
        };
        [("Continuing", count(false)), ("Waiting for a separate confirmation", count(true))]
            .into_iter()
            .filter(|(_, counts)| !counts.is_empty())
            .fold(String::new(), |text, (heading, counts)| text + " " + heading + ": " + &counts + ".")
    }
}

fn line_of_rows(rows: &RowsInHold) -> AutomationLine {
    let destination = &rows.destination_name;
    let text = match rows.waits_because {
        None => format!("The ledger of {destination} needs no confirmation."),
        Some(why) if why.is_question() || why == RowsWait::FirstFile => {
            format!("The ledger of {destination} needs confirmation. {} {}", why.cause(), why.hint(destination))
        }
        Some(why) => {
            let lacking = if why == RowsWait::Restored {
                "during the time that the database lost"
            } else {
                "before this row_key was set"
            };
            format!(
                "Jobs for {destination} wait until its ledger is confirmed. First record the rows that were sent \
                 {lacking} with `waybill row skip {destination} --keys FILE`, or they will be sent again. Then run \
                 `waybill partner resume {destination} --rows-complete --reason WHY`."
            )
        }
    };
    AutomationLine { tenant: rows.tenant, destination: rows.destination, waits: rows.waits_because.is_some(), text }
}

fn named(items: &[String]) -> String {
    match items.split_at_checked(MOST_NAMED) {
        Some((first, [_, ..])) => format!("{}, and so on", first.join(", ")),
        _ => items.join(", "),
    }
}

/// Warns about accepting the loss, in sentences that each end with a space. The claim that failovers lose nothing is
/// refused if this one is known to have lost a delivery.
pub async fn warnings(pool: &Pool, acceptance: &LossAcceptance) -> Result<String, OperationError> {
    let (only, standing) = match acceptance.of {
        LossOf::Job(job) => (Some(job), false),
        LossOf::All { in_advance: standing } => (None, standing),
    };
    let (forgotten, mut warnings) = (store::forgotten_deliveries(pool, only).await?, String::new());
    if !forgotten.is_empty() {
        let known = format!(
            "the database has no record of deliveries that a host was authorized to publish ({})",
            named(&forgotten)
        );
        if standing && acceptance.fences_intact {
            let text = format!(
                "commits were lost: {known}. Nothing was recorded. Settle the jobs that were delivered with \
                 `waybill job settle`, and accept the loss without --standing"
            );
            return Err(OperationError::conflict("DeliveryForgotten", Message::new(text)));
        }
        warnings = format!("Warning: {known}. Other deliveries may be missing too. ");
    }
    if standing && !store::waits_for_standby(pool).await? {
        warnings += "Warning: this server has no synchronous standby (synchronous_standby_names is empty), so a failover \
             may lose commits and send files twice. Make the standby synchronous. ";
    }
    Ok(warnings)
}

/// Records what was lost, and says what follows from it.
pub async fn accept(pool: &Pool, acceptance: LossAcceptance) -> Result<String, OperationError> {
    let (about, later) = match acceptance.of {
        LossOf::Job(job) => (format!("job {job}"), ""),
        LossOf::All { in_advance } => ("all jobs".to_owned(), if in_advance { " and later ones" } else { "" }),
    };
    let interrupted = match (acceptance.fences_intact, &acceptance.of) {
        (true, LossOf::Job(_)) => "Interrupted deliveries without a recorded publish count as not delivered.",
        (true, LossOf::All { .. }) => {
            "Interrupted deliveries without a recorded publish count as not delivered, except where an earlier \
             acceptance left that open: accept those one by one with --job."
        }
        (false, _) => "Interrupted deliveries stay unknown until evidence settles them.",
    };
    match store::accept_loss(pool, acceptance).await? {
        LossAcceptanceOutcome::Recorded { system, timeline } => Ok(format!(
            "{about} taken out of recovery mode on PostgreSQL system {system}, timeline {timeline}{later}. \
             {interrupted}"
        )),
        LossAcceptanceOutcome::NoSuchJob => Err(OperationError::not_found(
            "NotFound",
            Message::new(format!("there is no {about}; nothing was recorded")),
        )),
        LossAcceptanceOutcome::NothingLost => {
            let text = format!(
                "{about}: not blocked by recovery mode, so nothing was recorded; `waybill database show` lists \
                     what is blocked"
            );
            Err(OperationError::conflict("NothingLost", Message::new(text)))
        }
        LossAcceptanceOutcome::WordsMissing => {
            Err(OperationError::conflict("WordsMissing", Message::new("say what was lost; nothing was recorded")))
        }
    }
}
