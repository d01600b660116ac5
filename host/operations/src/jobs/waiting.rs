//! Why queued jobs wait, in one short sentence each, and whether only a person can end the wait. `explain` has the long form.

use std::collections::HashMap;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_rules::job::model::Job;
use waybill_rules::job::status::Status;
use waybill_rules::policy::{self, Conditions, Decision, DestinationRules, NameWait};
use waybill_store::{self as store, Circumstances, Pool, StoreError};

use crate::words::{at, bounded, stopped};

/// The most characters that are quoted from a server.
const QUOTED: usize = 160;

/// What a queued job waits for, besides a free host.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Wait {
    pub sentence: String,
    /// Waiting cannot help. This is false at a disabled destination, where a person has decided that its jobs wait.
    pub needs_a_person: bool,
}

impl Wait {
    fn passing(sentence: impl Into<String>) -> Self {
        Self { sentence: sentence.into(), needs_a_person: false }
    }

    fn for_a_person(sentence: impl Into<String>) -> Self {
        Self { sentence: sentence.into(), needs_a_person: true }
    }
}

/// What one job waits for. `None` if it is not queued, or waits only for a free host.
pub async fn wait_of(pool: &Pool, job: &Job) -> Result<Option<Wait>, StoreError> {
    if job.status != Status::Queued {
        return Ok(None);
    }
    let Some(circumstances) = store::circumstances_of(pool, &[job.id]).await?.pop() else { return Ok(None) };
    Waits::default().of(pool, job, &circumstances).await
}

/// Finds the waits of a list's jobs. It reads the database only for what jobs share, and each such thing once.
#[derive(Default)]
pub(super) struct Waits {
    /// By destination: the window or the rate that keeps its jobs waiting.
    rules: HashMap<Uuid, Option<String>>,
    /// By a failed job that others queue behind: whether a standing order will replace it.
    replaced: HashMap<Uuid, bool>,
}

impl Waits {
    pub async fn of(&mut self, pool: &Pool, job: &Job, around: &Circumstances) -> Result<Option<Wait>, StoreError> {
        let Some(conditions) = around.conditions.as_deref() else { return Ok(None) };
        if let Some(start) = job.not_before.filter(|start| *start > conditions.now) {
            return Ok(Some(Wait::passing(format!("It starts at {}.", at(start)))));
        }
        if !around.enabled {
            return Ok(Some(Wait::passing("Its destination is disabled.")));
        }
        if let Some(why) = &around.attention {
            let why = stopped(&bounded(why, QUOTED));
            return Ok(Some(Wait::for_a_person(format!("Its destination needs attention: {why}"))));
        }
        if conditions.unapproved().is_some_and(|small| !small.skip) {
            return Ok(Some(Wait::for_a_person("Its export is unusually small, and needs an approval.")));
        }
        if conditions.keyed.waits.is_some() {
            return Ok(Some(Wait::for_a_person("A person has to confirm the record of its destination's rows.")));
        }
        if let Some(kept) = conditions.file_to_approve() {
            return Ok(Some(Wait::for_a_person(kept.approval_sentence())));
        }
        if let Some(wait) = in_set(pool, job, conditions).await? {
            return Ok(Some(wait));
        }
        if around.query_changed {
            // A host that still has the job's own query may take it, so this need not wait for a person.
            return Ok(Some(Wait::passing("Its schedule's query has changed since the job was created.")));
        }
        if let Some(wait) = self.in_order(pool, conditions).await? {
            return Ok(Some(wait));
        }
        if around.unreachable {
            return Ok(Some(Wait::passing("Its destination is unreachable, and is tried again.")));
        }
        if let Some(sentence) = conditions.name_wait.as_ref().and_then(NameWait::sentence) {
            return Ok(Some(Wait::passing(sentence)));
        }
        if let Some(known) = self.rules.get(&job.destination) {
            return Ok(known.clone().map(Wait::passing));
        }
        let ruled = window_or_rate(pool, job, around).await?;
        self.rules.insert(job.destination, ruled.clone());
        Ok(ruled.map(Wait::passing))
    }

    async fn in_order(&mut self, pool: &Pool, conditions: &Conditions) -> Result<Option<Wait>, StoreError> {
        let Some(order) = &conditions.order else { return Ok(None) };
        let Some(ahead) = &order.ahead else {
            let sentence = "After a restore, a person has to state the last serial number.";
            return Ok(order.serial_held.then(|| Wait::for_a_person(sentence)));
        };
        let has_ended = ahead.status.is_terminal() && ahead.status != Status::OutcomeUnknown;
        if has_ended && !self.replaced.contains_key(&ahead.job) {
            self.replaced.insert(ahead.job, !store::awaiting_standing_order(pool, &[ahead.job]).await?.is_empty());
        }
        Ok(Some(Wait {
            sentence: format!(
                "It waits for the delivery before it, {}, which is {}.",
                ahead.delivery_key, ahead.status
            ),
            needs_a_person: has_ended && self.replaced.get(&ahead.job) == Some(&false),
        }))
    }
}

/// What a job of a set waits for, if an earlier file is missing.
async fn in_set(pool: &Pool, job: &Job, conditions: &Conditions) -> Result<Option<Wait>, StoreError> {
    let Some(set) = &conditions.set else { return Ok(None) };
    let Some(file) = set.missing().filter(|file| file.delivery_key != job.delivery_key) else { return Ok(None) };
    let says = |what: &str| format!("{} {} {what}.", set.progress(), bounded(&file.kept.name, QUOTED));
    Ok(Some(match file.status {
        Status::Failed => Wait {
            sentence: says("has failed"),
            needs_a_person: store::awaiting_standing_order(pool, &[file.job]).await?.is_empty(),
        },
        Status::OutcomeUnknown => Wait::passing(says("may have arrived")),
        Status::Queued if file.kept.awaits_approval => Wait::for_a_person(says("needs an approval")),
        Status::Canceled | Status::Rejected | Status::Stopped => Wait::passing(says("will not leave")),
        Status::Queued | Status::Running | Status::Delivering | Status::Completed => {
            let why = conditions.name_wait.as_ref().and_then(NameWait::sentence).map(|why| format!(" {why}"));
            Wait::passing(says("is next") + &why.unwrap_or_default())
        }
    }))
}

async fn window_or_rate(pool: &Pool, job: &Job, around: &Circumstances) -> Result<Option<String>, StoreError> {
    let rules = DestinationRules::from_stored(&around.rules).unwrap_or_default();
    if rules.windows.is_empty() && rules.rate.is_none() {
        return Ok(None);
    }
    let period = rules.rate.map(|rate| Duration::from_secs(rate.seconds.into()));
    let Some(facts) = store::policy_facts(pool, job.id, period).await? else { return Ok(None) };
    Ok(match policy::evaluate(&facts.policy_input(&rules)) {
        Decision::Later { code: "window_closed" | "rate_limited", sentence, .. } => Some(sentence),
        Decision::Later { .. } | Decision::Allow | Decision::Reject(_) => None,
    })
}
