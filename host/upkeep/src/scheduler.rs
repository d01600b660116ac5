//! The scheduler creates the scheduled jobs that are due, and reports missed deadlines. It uses the database's clock.

use uuid::Uuid;
use waybill_plugin::{Registry, ServedDestination};
use waybill_rules::job::delivery_key::check_delivery_key;
use waybill_rules::schedule::{Occurrence, PERIOD};
use waybill_store::schedules::{self, Run, ScheduleState, ScheduleStatus};
use waybill_store::{Pool, StoreError};

use crate::clashing_runs;

/// The most jobs that one run creates, so that catching up after an outage delays neither the deadlines nor a shutdown.
const MOST_JOBS: usize = 200;

pub struct Scheduler {
    pub pool: Pool,
    /// A host runs only the schedules that its own bundles have.
    pub registry: Registry,
}

impl Scheduler {
    pub async fn run_once(&self) -> Result<(), StoreError> {
        let states = schedules::list(&self.pool, None)
            .await?
            .into_iter()
            .filter(|state| state.status.0 == ScheduleStatus::Active);
        let mut pending = Vec::new();
        for mut state in states {
            self.look_ahead(&mut state).await?;
            pending.extend(self.due(state).await?);
        }
        for _ in 0..MOST_JOBS {
            // Oldest first, also among the schedules of one destination.
            pending.sort_by_key(|(occurrence, ..)| std::cmp::Reverse(occurrence.at));
            let Some((occurrence, mut state, served)) = pending.pop() else { break };
            if clashing_runs::leave_out(&self.pool, &mut state, &served, occurrence.at).await? {
                pending.extend(self.due(state).await?);
                continue;
            }
            let (job, key) = (Uuid::now_v7(), &occurrence.key);
            let unusable = unusable_key(key, &served);
            let queries = &served.destination.version().query_digest;
            let (destination, schedule) = (&state.destination_name, &state.schedule.name);
            match schedules::create_occurrence(&self.pool, &state, queries, &occurrence, job, unusable.as_deref())
                .await?
            {
                Run::JobCreated => tracing::info!(%job, destination, schedule, key, "a scheduled job was created"),
                Run::PeriodLeftOpen(why) => {
                    let [period_start, period_end] = PERIOD.map(|bound| occurrence.scope.get(bound)?.as_str());
                    tracing::error!(
                        destination,
                        schedule,
                        period_start,
                        period_end,
                        why,
                        "no job was created for a scheduled run; send its period with `waybill job retry \
                         --destination NAME --schedule NAME`, or give it up"
                    );
                }
                Run::NotThisHosts => {
                    pending.retain(|(_, other, _)| other.destination != state.destination);
                    continue;
                }
            }
            (state.last, state.left_out) = (Some(occurrence.at), None);
            pending.extend(self.due(state).await?);
        }
        for job in schedules::report_missed_deadlines(&self.pool).await? {
            tracing::error!(%job, "the file was not known to be delivered by its deadline");
        }
        Ok(())
    }

    /// After a schedule's times have changed, checks its first run for a clash before that run is due. People then see
    /// the run that will really come next.
    async fn look_ahead(&self, state: &mut ScheduleState) -> Result<(), StoreError> {
        if state.last.is_none_or(|last| last >= state.since) || state.since > state.now {
            return Ok(());
        }
        let next = state.position().coming_runs(&state.schedule).next().filter(|run| *run > state.now);
        if let Some((run, served)) = next.zip(self.registry.find(state.destination)) {
            clashing_runs::leave_out(&self.pool, state, &served, run).await?;
        }
        Ok(())
    }

    /// Returns the schedule's next run, if it is due and this host's bundle has exactly that schedule.
    async fn due(
        &self,
        mut state: ScheduleState,
    ) -> Result<Option<(Occurrence, ScheduleState, ServedDestination)>, StoreError> {
        let served = self.registry.find(state.destination);
        let Some(served) = served.filter(|served| served.destination.rules.schedules.contains(&state.schedule)) else {
            return Ok(None);
        };
        while let Some((run, cause)) = state.position().outdated_move(&state.schedule, state.upgraded_at) {
            if !clashing_runs::skip(&self.pool, &mut state, &served, run, cause, None).await? {
                return Ok(None);
            }
        }
        Ok(state.position().due(&state.schedule, state.destination, state.now).map(|due| (due, state, served)))
    }
}

/// Says why no file could be sent under this key. Loading a bundle checks only the keys of its first runs.
fn unusable_key(key: &str, served: &ServedDestination) -> Option<String> {
    let pattern = served.bundle.manifest.names.key.as_ref().filter(|pattern| !pattern.accepts(key));
    let why = check_delivery_key(key)
        .err()
        .or(pattern.map(|pattern| format!("does not match `{pattern}` of partner.toml")))?;
    Some(format!("the delivery key {key:?} {why}"))
}
