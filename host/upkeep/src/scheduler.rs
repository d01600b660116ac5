//! The scheduler: creates the jobs that are due, and tells of missed deadlines. Time is the database's.

use uuid::Uuid;
use waybill_plugin::Registry;
use waybill_store::{Pool, StoreError, schedules};

/// In one run, so that a long outage keeps neither the deadlines nor a stop waiting.
const MOST_JOBS: usize = 200;

pub struct Scheduler {
    pub pool: Pool,
    /// A schedule ends with its bundle.
    pub registry: Registry,
}

impl Scheduler {
    pub async fn run_once(&self) -> Result<(), StoreError> {
        let mut states = schedules::list(&self.pool, None).await?;
        states.retain(|state| !state.held && self.registry.find(state.destination).is_some());
        let due = |state: &schedules::ScheduleState| {
            state.schedule.due(state.destination, state.since, state.last, state.now)
        };
        let mut pending: Vec<_> = states.into_iter().filter_map(|state| Some((due(&state)?, state))).collect();
        for _ in 0..MOST_JOBS {
            // Oldest first, also among the schedules of one destination.
            pending.sort_by_key(|(occurrence, _)| std::cmp::Reverse(occurrence.at));
            let Some((occurrence, mut state)) = pending.pop() else { break };
            let job = Uuid::now_v7();
            if !schedules::create_occurrence(&self.pool, &state, &occurrence, job).await? {
                pending.retain(|(_, other)| other.destination != state.destination);
                continue;
            }
            tracing::info!(%job, destination = state.destination_name, schedule = state.schedule.name, key = occurrence.key, "a scheduled job was created");
            state.last = Some(occurrence.at);
            pending.extend(due(&state).map(|next| (next, state)));
        }
        for job in schedules::judge_deadlines(&self.pool).await? {
            tracing::error!(%job, "the file was not known to be delivered by its deadline");
        }
        Ok(())
    }
}
