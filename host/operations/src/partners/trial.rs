//! The hypothetical job for which a sample reads rows and a preview builds a file. It is not recorded anywhere.

use std::collections::BTreeMap;
use std::time::Duration;

use time::OffsetDateTime;
use uuid::Uuid;
use waybill_plugin::Destination;
use waybill_rules::counting::Counts;
use waybill_rules::job::delivery_key::check_delivery_key;
use waybill_rules::job::model::ClaimedJob;
use waybill_rules::schedule::Position;
use waybill_store::schedules::ScheduleState;
use waybill_store::{self as store, Pool};

use crate::actions::message::Message;
use crate::error::OperationError;

const WITHIN: Duration = Duration::from_secs(30);

/// What a person has chosen. The rest is taken from the destination's next scheduled run, if it has one.
#[derive(Debug, Default)]
pub struct TrialRequest {
    pub schedule: Option<String>,
    pub scope: BTreeMap<String, String>,
    pub delivery_key: Option<String>,
}

pub struct Trial {
    pub(crate) scope: BTreeMap<String, String>,
    pub(super) serial: Option<i64>,
    pub(super) counts: Counts,
    /// The schedule whose next run this is.
    pub(super) schedule: Option<String>,
    pub(super) key: String,
    pub(super) at: OffsetDateTime,
    /// The database with the ledger. A partner that is being added has none.
    pub(super) pool: Option<Pool>,
}

impl Trial {
    /// Reads the position of the destination's schedules and its next serial number, and changes neither.
    pub async fn read(pool: &Pool, destination: &Destination, request: TrialRequest) -> Result<Self, OperationError> {
        let states = store::schedules::list(pool, Some(destination.tenant)).await?;
        Self::at(pool, destination, &states, request).await
    }

    /// Like [`Self::read`], with the schedules where `states` has them.
    pub(crate) async fn at(
        pool: &Pool,
        destination: &Destination,
        states: &[ScheduleState],
        request: TrialRequest,
    ) -> Result<Self, OperationError> {
        let trial = Self::new(destination, states, store::clock(pool).await?, request)?;
        let trial = Self { pool: Some(pool.clone()), ..trial };
        let counter = store::order::counter(pool, destination.id, None, Some(trial.at)).await?;
        let (Some(_), Some(counter)) = (trial.serial, counter) else { return Ok(trial) };
        if counter.next.is_none() {
            let text = "No serial number is left for a job of that date. Allow more with `last` or `{serial:N}`.";
            return Err(OperationError::conflict("NoNumberLeft", Message::new(text)));
        }
        Ok(Self { serial: counter.next, counts: counter.counts.0, ..trial })
    }

    /// A schedule that is not among the `states` counts as one that is added now.
    pub fn new(
        destination: &Destination,
        states: &[ScheduleState],
        now: OffsetDateTime,
        request: TrialRequest,
    ) -> Result<Self, OperationError> {
        if let Some(Err(why)) = request.delivery_key.as_deref().map(check_delivery_key) {
            return Err(OperationError::invalid(format!("the delivery key {why}")));
        }
        let schedules = destination.rules.schedules.iter();
        let runs = schedules.filter(|one| request.schedule.as_ref().is_none_or(|name| *name == one.name));
        let runs = runs.filter_map(|schedule| {
            let is_its = |state: &&ScheduleState| {
                state.destination == destination.id && state.schedule.name == schedule.name && !state.is_removed()
            };
            let new = Position { since: now, last: None, began_at: now, earliest_start: None };
            let position = states.iter().find(is_its).map_or(new, ScheduleState::position);
            let next = position.coming_runs(schedule).next()?;
            Some((position.due(schedule, destination.id, next)?, schedule.name.clone()))
        });
        let mut trial = match (runs.min_by_key(|(run, _)| run.at), &request.schedule) {
            (Some((run, name)), _) => {
                let scope = serde_json::from_value(run.scope)?;
                Self {
                    scope,
                    serial: None,
                    counts: Counts::default(),
                    schedule: Some(name),
                    key: run.key,
                    at: run.at,
                    pool: None,
                }
            }
            (None, None) => Self {
                scope: BTreeMap::new(),
                serial: None,
                counts: Counts::default(),
                schedule: None,
                key: "preview".to_owned(),
                at: now,
                pool: None,
            },
            (None, Some(name)) => {
                let text = format!("the destination has no schedule {name:?} with a next run");
                return Err(OperationError::not_found("NoSuchSchedule", Message::new(text)));
            }
        };
        trial.scope.extend(request.scope);
        trial.key = request.delivery_key.unwrap_or(trial.key);
        trial.serial = destination.rules.serial.map(|serial| serial.first.into());
        Ok(trial)
    }

    pub(super) fn job(&self, destination: &Destination) -> ClaimedJob {
        ClaimedJob {
            id: Uuid::nil(),
            tenant: destination.tenant,
            attempt: Uuid::nil(),
            attempt_count: 1,
            destination: destination.id,
            delivery_key: self.key.clone(),
            created_at: self.at,
            version: 1,
            scope: self.scope.clone().into_iter().collect(),
            replacement: None,
        }
    }
}

/// Ends a sample or a preview that takes too long. `late` begins the sentence that says so.
pub(super) async fn bounded<T>(late: &str, work: impl Future<Output = T>) -> Result<T, OperationError> {
    let text = format!("{late} within {} s", WITHIN.as_secs());
    tokio::time::timeout(WITHIN, work).await.map_err(|_| OperationError::try_again("QueryNotAsked", Message::new(text)))
}
