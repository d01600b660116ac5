//! Everything that needs a person now, whichever day it is from.

use std::collections::{BTreeSet, HashMap};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_rules::status::delivery::DeliveryStatus;
use waybill_store::health::Concern;
use waybill_store::hosts::{self, HostRole};
use waybill_store::owed::findings::{self, RecordedFinding};
use waybill_store::owed::problems::{self, FileState, Problem};
use waybill_store::{self as store, DestinationState, Pool, StoreError, Timestamp};

use super::day::{best_cause, causes_of, needs_cause, owed_rows};
use super::{conditions, open_concerns};
use crate::error::OperationError;
use crate::explain;
use crate::standing::{self, Standings};

/// The most problems of one state that are listed.
const MOST_OF_A_STATE: u16 = 50;

/// The kinds of concerns, the most urgent first, each with its heading and what it means.
pub const CONCERNS: [(&str, &str, &str); 26] = [
    ("unknown_outcomes", DeliveryStatus::OutcomeUnknown.name(), "The partner may or may not have this file."),
    ("unclear_answer", "Unclear answer", "Waybill could not apply this answer to any delivery. It may be a refusal."),
    (
        "answer_needs_person",
        "Answer needs review",
        "Part of the answer matches no job, or was read differently after the reader changed. It may be a refusal.",
    ),
    ("answers_not_fetched", "Answers not fetched", "A refusal may go unseen until this is fixed."),
    (
        "answer_overdue",
        "Answer is overdue",
        "The partner has not accepted or refused this file within the agreed time.",
    ),
    ("needs_attention", "Needs attention", "Jobs for this destination wait until the cause is fixed."),
    ("disabled_owes", "Disabled", "Nothing is sent or checked until somebody resumes the partner."),
    ("jobs_lost", "Lost in a restore", "Somebody must create these jobs again."),
    ("query_fails", "Query fails", "No file can be built until the query can run."),
    ("order_blocked", "Blocks later jobs", "Later jobs wait until it is settled, retried or given up."),
    ("approval", DeliveryStatus::NeedsApproval.name(), "The file is ready, and will be sent once it is approved."),
    ("small_export", DeliveryStatus::NeedsApproval.name(), "The export is empty, or much smaller than expected."),
    (
        "serial_held",
        "Serial number needed",
        "The database was restored. Recover it first. If this item remains, enter the last serial number.",
    ),
    (
        "rows_held",
        "Ledger needs review",
        "The ledger may be missing rows that were already sent. Skip those rows, then confirm the ledger.",
    ),
    (
        "rows_question",
        "Jobs wait",
        "The source, receiver or row key has changed. Confirm whether the ledger of sent rows still applies.",
    ),
    (
        "rows_missed",
        "Rows owed",
        "No run will pick up these rows. Run a balance check, then send them or write them off.",
    ),
    (
        "rows_without_job",
        "Rows owed",
        "These rows are waiting for a job with matching parameters, and none has been created.",
    ),
    ("rows_backlog", "Backlog", "The backlog is not shrinking, because max_rows limits each file."),
    ("rows_limited", "Rows cut off", "The query's LIMIT may prevent some rows from ever being sent."),
    ("source_behind", "Source lags", "Newer rows cannot be sent until the database replica catches up."),
    ("balance_failed", "Not balanced", "Missed rows may go unnoticed until a balance check succeeds."),
    ("standing_order_held", "Retries paused", "The database was restored. Turn automatic retry on again."),
    (
        "unknown_file",
        "Unknown file",
        "A file that Waybill does not recognize blocks all deliveries. Have it \
         removed, or adopt it to allow overwriting.",
    ),
    (
        "name_taken",
        "Name is taken",
        "The job has waited over an hour for the partner to collect the previous file with the same name.",
    ),
    ("retired_owes", "Retired, not finished", "The partner is retired, and something is still owed."),
    ("schedule_stuck", "Schedule waits", "No job was created for a scheduled run."),
];

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Attention {
    /// The files that are owed and were not delivered, the newest first. At most 50 of each state are listed.
    pub problems: Vec<Problem>,
    /// How many such files there are.
    pub problem_count: u32,
    /// What else does not go on until a person acts.
    pub concerns: Vec<Concern>,
    /// What the doctor found when a host last ran its checks. A caller who may not see all tenants gets only what concerns
    /// their destinations.
    pub findings: Vec<RecordedFinding>,
    /// No running host has the role worker, or none has the role upkeep, so nothing is delivered.
    pub stopped: bool,
}

impl Attention {
    pub const fn is_empty(&self) -> bool {
        self.problems.is_empty() && self.concerns.is_empty() && self.findings.is_empty() && !self.stopped
    }

    /// Leaves out what concerns only other destinations. Findings about the installation stay.
    pub fn narrow_to(&mut self, destination: Uuid) {
        self.problems.retain(|one| one.destination == destination);
        self.concerns.retain(|one| one.destination == destination);
        self.findings.retain(|one| one.destinations.is_empty() || one.destinations.contains(&destination));
    }
}

/// Reads what needs a person in these tenants, or in the whole installation. With `destinations`, only theirs.
pub async fn read(
    pool: &Pool,
    tenants: Option<&[Uuid]>,
    destinations: Option<&[Uuid]>,
) -> Result<Attention, OperationError> {
    let (mut owed, mut concerns, hosts) = tokio::try_join!(
        problems::list(pool, tenants, destinations, MOST_OF_A_STATE),
        concerns_of(pool, tenants, destinations),
        hosts::list(pool)
    )?;
    fill_in_causes(pool, &mut owed.listed).await?;
    for problem in owed.listed.iter_mut().filter(|problem| problem.state == FileState::Unknown) {
        problem.awaited_until = awaited_until(pool, problem).await?;
    }
    let is_listed = |concern: &Concern| {
        owed.listed.iter().any(|problem| problem.state == FileState::Unknown && problem.job == concern.job)
    };
    concerns.retain(|concern| concern.kind != "unknown_outcomes" || !is_listed(concern));
    concerns.sort_by_key(|concern| CONCERNS.iter().position(|(kind, ..)| *kind == concern.kind));
    let mut findings = findings::recorded(pool).await?;
    // These were read just now.
    findings.retain(|one| one.check != "hosts" && CONCERNS.iter().all(|(kind, ..)| *kind != one.check));
    findings.extend(crate::doctor::storage::full_disk(pool, &hosts).await?);
    if let Some(tenants) = tenants.filter(|_| !findings.is_empty()) {
        let visible = crate::destinations::states_of_tenants(pool, tenants, destinations).await?;
        findings = findings.into_iter().filter_map(|finding| for_tenant(finding, &visible)).collect();
    }
    Ok(Attention {
        problem_count: owed.counts.iter().map(|one| one.count).sum(),
        problems: owed.listed,
        concerns,
        findings,
        stopped: [HostRole::Worker, HostRole::Upkeep].into_iter().any(|role| !hosts.iter().any(|host| host.runs(role))),
    })
}

async fn concerns_of(
    pool: &Pool,
    tenants: Option<&[Uuid]>,
    destinations: Option<&[Uuid]>,
) -> Result<Vec<Concern>, StoreError> {
    let mut all = open_concerns::read(pool, tenants, destinations, Some(MOST_OF_A_STATE)).await?;
    all.extend(conditions::concerns(pool, tenants, destinations, &findings::acknowledgments(pool).await?).await?);
    Ok(all)
}

/// What a caller who sees only these destinations learns of a finding.
fn for_tenant(finding: RecordedFinding, visible: &[DestinationState]) -> Option<RecordedFinding> {
    let own = visible.iter().filter(|one| finding.destinations.contains(&one.id));
    let (destinations, names): (Vec<_>, Vec<_>) = own.map(|one| (one.id, one.name.as_str())).unzip();
    match finding.check.as_str() {
        "restore" | "database_disk" => Some(finding),
        _ if destinations.is_empty() => None,
        // Their texts can quote the settings of other tenants.
        "bundles" | "hosts_disagree" => {
            let text = format!("{}: the new settings are not active on every host", names.join(", "));
            let advice = "Files may be sent with the earlier settings. Ask an administrator to correct the bundle.";
            Some(RecordedFinding {
                subject: text.clone(),
                finding: text,
                advice: advice.to_owned(),
                destinations,
                ..finding
            })
        }
        _ => Some(RecordedFinding { destinations, ..finding }),
    }
}

async fn awaited_until(pool: &Pool, problem: &Problem) -> Result<Option<Timestamp>, StoreError> {
    let Some(id) = problem.job else { return Ok(None) };
    let Some(job) = store::find_tenant_job(pool, problem.tenant, id).await? else { return Ok(None) };
    let partner = explain::read_partner_side(pool, &job, &explain::Family::read(pool, &job).await?).await?;
    Ok(partner.awaited.filter(|awaited| !awaited.over).map(|awaited| Timestamp(awaited.until)))
}

pub(crate) async fn fill_in_causes(pool: &Pool, listed: &mut [Problem]) -> Result<(), OperationError> {
    let mut causes = HashMap::new();
    for tenant in listed.iter().map(|problem| problem.tenant).collect::<BTreeSet<_>>() {
        let lacking = listed.iter().filter(|one| one.tenant == tenant && needs_cause(one.state, one.why.as_deref()));
        causes.extend(causes_of(pool, tenant, &lacking.filter_map(|one| one.job).collect::<Vec<_>>()).await?);
    }
    let answered = listed.iter().filter(|one| one.state == FileState::RowsRefused).filter_map(|one| one.job);
    let answered: Vec<_> = answered.collect();
    let standings = Standings::read(pool, &answered).await?;
    causes.extend(answered.iter().filter_map(|job| Some((*job, standing::sentences(&standings.of(*job)?)))));
    for one in listed {
        one.why = owed_rows(pool, one.state, one.job).await?.or(one.why.take());
        one.why = best_cause(one.state, one.why.take(), one.job.and_then(|job| causes.get(&job)));
    }
    Ok(())
}

/// The problems in the form of concerns. One that has missed its deadline is a concern of that kind too.
pub fn as_concerns(listed: &[Problem]) -> Vec<Concern> {
    let of_problem = |problem: &Problem| {
        let concern = |kind: &str| Concern {
            kind: kind.to_owned(),
            tenant: problem.tenant,
            destination: problem.destination,
            destination_name: problem.destination_name.clone(),
            job: problem.job,
            subject: problem.delivery_key.clone().unwrap_or_else(|| "an expected file".to_owned()),
            why: problem.why.clone(),
            answer: None,
            created_at: problem.created_at,
        };
        let kind = check_of(problem.state);
        kind.into_iter().chain(problem.late.then_some("deadline_missed")).map(concern).collect::<Vec<_>>()
    };
    listed.iter().flat_map(of_problem).collect()
}

/// The doctor's check that lists the files in this state.
pub(crate) const fn check_of(state: FileState) -> Option<&'static str> {
    match state {
        FileState::Contradicted => Some("contradiction"),
        FileState::RowsRefused => Some("rows_refused"),
        FileState::RowsOwed => Some("rows_owed"),
        FileState::Failed | FileState::Rejected | FileState::Replacing => Some("undelivered"),
        FileState::Missing => Some("missing_file"),
        // Unknown outcomes are concerns job by job, and an overdue file has missed its deadline.
        FileState::Unknown
        | FileState::Overdue
        | FileState::Sending
        | FileState::Waiting
        | FileState::Planned
        | FileState::RowsToFollow
        | FileState::RowsSettled
        | FileState::Delivered
        | FileState::NothingToSend
        | FileState::Dismissed
        | FileState::Canceled => None,
    }
}

/// All concerns and problems of these tenants and destinations, at most 50 of each kind.
pub async fn all_concerns(
    pool: &Pool,
    tenants: Option<&[Uuid]>,
    destinations: Option<&[Uuid]>,
) -> Result<Vec<Concern>, OperationError> {
    let mut listed = problems::list(pool, tenants, destinations, MOST_OF_A_STATE).await?.listed;
    fill_in_causes(pool, &mut listed).await?;
    Ok([as_concerns(&listed), concerns_of(pool, tenants, destinations).await?].concat())
}
