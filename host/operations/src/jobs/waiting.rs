//! Reads what queued jobs wait for, and says it in one short sentence each. `explain` has the long form.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_rules::file_set::FileSet;
use waybill_rules::job::model::Job;
use waybill_rules::job::status::Status;
use waybill_rules::policy::{self, ClaimObstacles, Conditions, DestinationRules, EndedBy, JobAhead, WaitReason};
use waybill_store::{self as store, Circumstances, PolicyFacts, Pool, StoreError, Timestamp};

use crate::destinations::refused_changes::RefusedChanges;
use crate::text::words::{at, bounded, is_generated_key, quoted, stopped};

/// The most characters that are quoted from a server.
const QUOTED: usize = 160;

/// What a queued job waits for, besides a free host.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Wait {
    /// Such as `approval` or `rate_limited`.
    #[serde(default)]
    pub code: String,
    pub sentence: String,
    /// The earliest end of the wait, if a clock decides that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<Timestamp>,
    #[serde(default)]
    pub ended_by: EndedBy,
    /// Waiting cannot help. This is false at a disabled destination, where a person has decided that its jobs wait.
    pub needs_a_person: bool,
}

/// Everything that one job waits for, in policy's order.
pub(crate) type JobWaits = Vec<(WaitReason, Wait)>;

/// It is empty if the job is not queued, or waits only for a free host.
pub(crate) async fn waits_of(pool: &Pool, job: &Job) -> Result<JobWaits, StoreError> {
    if job.status != Status::Queued {
        return Ok(Vec::new());
    }
    let Some(circumstances) = store::circumstances_of(pool, &[job.id]).await?.pop() else { return Ok(Vec::new()) };
    Box::pin(WaitReader::default().read(pool, job, &circumstances)).await
}

pub(crate) fn first_sentence(waits: JobWaits) -> Option<String> {
    waits.into_iter().next().map(|(_, wait)| wait.sentence)
}

/// Finds the waits of a list's jobs. It reads each thing that jobs share only once.
#[derive(Default)]
pub(crate) struct WaitReader {
    destinations: HashMap<Uuid, Option<PolicyFacts>>,
    /// Whether the broker is unavailable, and which changed settings the hosts refuse.
    of_hosts: Option<(bool, RefusedChanges)>,
}

impl WaitReader {
    pub async fn read(&mut self, pool: &Pool, job: &Job, around: &Circumstances) -> Result<JobWaits, StoreError> {
        let Some((conditions, obstacles)) = around.conditions.as_deref().zip(around.obstacles.as_deref()) else {
            return Ok(Vec::new());
        };
        let (is_away, refused) = match &mut self.of_hosts {
            Some(known) => known,
            unread @ None => {
                let hosts = store::hosts::list(pool).await?;
                unread.insert((broker_is_away(&hosts), RefusedChanges::of(&hosts)))
            }
        };
        let obstacles = ClaimObstacles {
            broker_is_away: *is_away,
            ahead_awaits_automatic_retry: ahead_awaits_automatic_retry(pool, conditions).await?,
            ..*obstacles
        };
        let facts = match self.destinations.entry(job.destination) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(store::policy_facts(pool, job.id, None).await?),
        };
        let Some(facts) = facts else { return Ok(Vec::new()) };
        let rules = DestinationRules::from_stored(&facts.rules).unwrap_or_default();
        let mut input = facts.policy_input(&rules);
        input.starts_in = job.not_before.and_then(|start| (start - conditions.now).try_into().ok()).unwrap_or_default();
        if let Some(destination) = &mut input.destination {
            destination.served = !refused.jobs_wait(job.destination);
        }
        let told = |reason: WaitReason| {
            let wait = Wait {
                code: reason.code().to_owned(),
                sentence: in_short(&reason, conditions, &around.destination_name),
                until: reason.left().map(|left| Timestamp(conditions.now + left)),
                ended_by: reason.ended_by(),
                needs_a_person: reason.needs_a_person(),
            };
            (reason, wait)
        };
        Ok(policy::waits(&input, conditions, &obstacles).into_iter().map(told).collect())
    }
}

fn in_short(reason: &WaitReason, conditions: &Conditions, destination: &str) -> String {
    match reason {
        WaitReason::StartTime { left } => format!("It starts at {}.", at(conditions.now + *left)),
        WaitReason::Disabled => "Its destination is disabled.".to_owned(),
        WaitReason::NotServed => {
            format!(
                "Hosts refuse the bundle of {destination}. The job waits until you fix the bundle or its signatures."
            )
        }
        WaitReason::NeedsAttention { why } => {
            format!("Its destination needs attention: {}", stopped(&bounded(why, QUOTED)))
        }
        WaitReason::SmallExport { why } => format!("{why} It needs approval."),
        WaitReason::Rows(_) => "The job waits until someone confirms the destination's ledger of sent rows.".to_owned(),
        WaitReason::InSet { why, .. } => {
            conditions.set.as_ref().and_then(missing_file).into_iter().chain(why.clone()).collect::<Vec<_>>().join(" ")
        }
        WaitReason::QueryChanged { .. } => "Its schedule's query has changed since the job was created.".to_owned(),
        WaitReason::InOrder { ahead, .. } => format!("{}, which is {}.", waits_behind(ahead), ahead.status),
        WaitReason::SerialHeld => {
            "The database was restored. The job waits until someone enters the last serial number used.".to_owned()
        }
        WaitReason::Unreachable { .. } | WaitReason::Probing => {
            "Its destination is unreachable. Waybill keeps trying.".to_owned()
        }
        WaitReason::Held
        | WaitReason::DestinationUnknown
        | WaitReason::Approval { .. }
        | WaitReason::CalendarEnded { .. }
        | WaitReason::OtherBundle
        | WaitReason::Unprotected { .. }
        | WaitReason::Pieces { .. }
        | WaitReason::NameTaken { .. }
        | WaitReason::WindowClosed { .. }
        | WaitReason::AskedToWait { .. }
        | WaitReason::Rate { .. }
        | WaitReason::Sessions { .. }
        | WaitReason::BrokerAway => reason.sentence(destination),
    }
}

/// The beginning of a sentence, which names the delivery unless the host has made its key up.
pub(crate) fn waits_behind(JobAhead { delivery_key: key, .. }: &JobAhead) -> String {
    let name = if is_generated_key(key) { String::new() } else { format!(", {}", quoted(key, QUOTED)) };
    format!("It waits for the delivery before it{name}")
}

fn missing_file(set: &FileSet) -> Option<String> {
    let file = set.missing()?;
    let what = match file.status {
        Status::Failed => "has failed",
        Status::OutcomeUnknown => "may have arrived",
        Status::Queued if file.kept.awaits_approval => "needs approval",
        Status::Canceled | Status::Rejected | Status::Stopped => "will not be sent",
        Status::Queued | Status::Running | Status::Delivering | Status::Completed => "is next",
    };
    Some(format!("{} {} {what}.", set.progress(), quoted(&file.kept.name, QUOTED)))
}

async fn ahead_awaits_automatic_retry(pool: &Pool, conditions: &Conditions) -> Result<bool, StoreError> {
    let in_set = conditions.set.as_ref().and_then(FileSet::missing).map(|file| (file.job, file.status));
    let in_order = conditions.job_ahead().map(|job| (job.job, job.status));
    let failed = in_set.into_iter().chain(in_order).find(|(_, status)| *status == Status::Failed);
    let Some((job, _)) = failed else { return Ok(false) };
    Ok(!store::awaiting_automatic_retry(pool, &[job]).await?.is_empty())
}

fn broker_is_away(hosts: &[store::hosts::Host]) -> bool {
    let users: Vec<_> = hosts.iter().filter(|host| host.running && host.report.broker.is_some()).collect();
    !users.is_empty() && users.iter().all(|host| host.report.broker_unreachable)
}
