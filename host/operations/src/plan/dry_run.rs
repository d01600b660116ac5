//! Activates the proposed settings in a transaction, reads their consequences, and rolls the transaction back.

use std::collections::BTreeMap;

use uuid::Uuid;
use waybill_plugin::ServedDestination;
use waybill_store::active_versions::{self, ActiveVersion};
use waybill_store::scheduled_jobs::{self, BoundQueries};
use waybill_store::schedules::{self, ScheduleState};
use waybill_store::{PolicyFacts, Pool, StoreError};
use waybill_upkeep::{Proposal, RegistrarError};

use crate::actions::message::Message;
use crate::error::{OperationError, RefusalKind};
use crate::text::words::day_and_time;

/// Each job takes a few statements, during which the changed destinations are locked.
const MOST_JOBS: u16 = 300;
/// The SQLSTATE of a lock that was not granted in time.
const LOCK_NOT_AVAILABLE: &str = "55P03";
const TRIES: u32 = 10;
/// A schedule that runs each minute has this many runs on the day of one file name.
const MOST_LEFT_OUT: usize = 1440;

pub(super) struct DryRun {
    pub refusals: Vec<String>,
    pub served: Vec<ServedDestination>,
    /// The changed destinations, as the database would have them.
    pub destinations: BTreeMap<Uuid, ActiveVersion>,
    pub before: Moment,
    pub after: Moment,
}

/// The schedules and queued jobs, with or without the change.
pub(super) struct Moment {
    schedules: Vec<ScheduleState>,
    pub jobs: BTreeMap<Uuid, QueuedJob>,
}

pub(super) struct QueuedJob {
    pub facts: PolicyFacts,
    pub bound: Option<BoundQueries>,
}

impl DryRun {
    pub async fn of(pool: &Pool, proposal: &Proposal, differing: &[Uuid]) -> Result<Self, OperationError> {
        for _ in 0..TRIES {
            let jobs = active_versions::queued_jobs(pool, differing, MOST_JOBS).await?;
            let before = Moment::read(pool, &jobs).await?;
            let tried = pool.dry_run(async |dry| {
                let (served, refusals) = proposal.admit(dry, differing).await.map_err(of_registrar)?;
                let destinations = active_versions::list(dry, Some(differing)).await?;
                let destinations = destinations.into_iter().map(|one| (one.id, one)).collect();
                Ok(Self { refusals, served, destinations, before, after: Moment::read(dry, &jobs).await? })
            });
            match tried.await? {
                Err(OperationError::Store(error)) if error.code() == Some(LOCK_NOT_AVAILABLE) => {}
                tried => return tried?.past_clashes(pool).await,
            }
        }
        let text = "hosts or another plan are working on these destinations; nothing was changed, try again";
        Err(OperationError::try_again("Busy", Message::new(text)))
    }

    async fn past_clashes(mut self, pool: &Pool) -> Result<Self, OperationError> {
        for state in self.after.schedules.iter_mut().filter(|one| self.destinations.contains_key(&one.destination)) {
            if let Some(served) = self.served.iter().find(|one| one.destination.id == state.destination) {
                pass_clashes(pool, served, state).await?;
            }
        }
        Ok(self)
    }
}

impl Moment {
    async fn read(pool: &Pool, jobs: &[Uuid]) -> Result<Self, OperationError> {
        Ok(Self { schedules: schedules::list(pool, None).await?, jobs: QueuedJob::read(pool, jobs).await? })
    }

    pub fn schedules_of(&self, destination: Uuid) -> &[ScheduleState] {
        let is_its = |all: &&[ScheduleState]| all.iter().any(|one| one.destination == destination);
        crate::destinations::schedules::by_destination(&self.schedules).find(is_its).unwrap_or_default()
    }
}

impl QueuedJob {
    async fn read(pool: &Pool, jobs: &[Uuid]) -> Result<BTreeMap<Uuid, Self>, StoreError> {
        let mut all = BTreeMap::new();
        for job in jobs {
            if let Some(facts) = waybill_store::policy_facts(pool, *job, None).await? {
                all.insert(*job, Self { facts, bound: scheduled_jobs::bound_queries(pool, *job).await? });
            }
        }
        Ok(all)
    }
}

/// Moves a schedule past the runs that the scheduler would leave out, and notes the first of them in its state.
async fn pass_clashes(pool: &Pool, served: &ServedDestination, state: &mut ScheduleState) -> Result<(), StoreError> {
    state.left_out = None;
    for _ in 0..MOST_LEFT_OUT {
        let Some(run) = state.position().coming_runs(&state.schedule).next() else { break };
        let Some(clash) = waybill_upkeep::clash_of(pool, state, served, run).await? else { break };
        let time = day_and_time(run, &state.schedule.zone(), state.now);
        state
            .left_out
            .get_or_insert_with(|| format!("The run on {time} would be merged into the next one, because {clash}."));
        state.since = run;
    }
    Ok(())
}

fn of_registrar(error: RegistrarError) -> OperationError {
    match error {
        RegistrarError::Store(error) => error.into(),
        RegistrarError::Plugins(error) => error.into(),
        RegistrarError::Interrupted { .. } => {
            OperationError::refused(RefusalKind::Unavailable, "Unavailable", Message::new(error.to_string()))
        }
    }
}
