//! Collects everything that needs a person now, whichever day it is from.
//!
//! A "problem" is a file that is owed and was not delivered. A "concern" is anything else that waits for a person, and
//! a "finding" is a result of one of the doctor's checks.

use std::collections::{BTreeSet, HashMap};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_rules::attention::{AttentionKind, Source};
use waybill_rules::ids::{JobId, TenantId};
use waybill_rules::stored_text;
use waybill_store::attention::findings::{self, RecordedFinding};
use waybill_store::attention::problems::{self, FileState, Problem};
use waybill_store::health::Concern;
use waybill_store::hosts::{self, HostRole};
use waybill_store::{self as store, DestinationState, Pool, StoreError, Timestamp};

use super::day::{best_cause, cause_in_answers, needs_job, owed_rows};
use super::snoozes::Snoozes;
use super::{conditions, open_concerns};
use crate::answers::standing::Standings;
use crate::error::OperationError;
use crate::explain;
use crate::jobs::{self, JobSummary};

/// The most problems of one state that are listed.
pub(super) const MOST_OF_A_STATE: u16 = 50;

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
    /// Which of those two roles no running host has.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing_roles: Vec<HostRole>,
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
/// `token` is the caller's own.
pub async fn read(
    pool: &Pool,
    tenants: Option<&[Uuid]>,
    destinations: Option<&[Uuid]>,
    token: Option<Uuid>,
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
    concerns.retain(|concern| concern.kind != AttentionKind::UnknownOutcomes || !is_listed(concern));
    concerns.sort_by(|one, other| one.kind.cmp(&other.kind));
    let mut findings = findings::recorded(pool).await?;
    // The concerns and the hosts were read just now.
    findings.retain(|one| one.check.treatment().source == Source::Check && one.check != AttentionKind::Hosts);
    findings.extend(crate::doctor::storage::full_disk(pool, &hosts).await?);
    if let Some(tenants) = tenants.filter(|_| !findings.is_empty()) {
        let visible = crate::destinations::states_of_tenants(pool, tenants, destinations).await?;
        let mut tokens = Vec::from_iter(token);
        if destinations.is_none() && findings.iter().any(|finding| finding.check == AttentionKind::Expiry) {
            tokens.extend(store::tokens::of_tenants(pool, tenants).await?);
        }
        findings = findings.into_iter().filter_map(|finding| for_tenant(finding, &visible, &tokens)).collect();
    }
    let mut missing_roles = vec![HostRole::Worker, HostRole::Upkeep];
    missing_roles.retain(|role| !hosts.iter().any(|host| host.runs(*role)));
    Ok(Attention {
        problem_count: owed.counts.iter().map(|one| one.count).sum(),
        problems: owed.listed,
        concerns,
        findings,
        stopped: !missing_roles.is_empty(),
        missing_roles,
    })
}

async fn concerns_of(
    pool: &Pool,
    tenants: Option<&[Uuid]>,
    destinations: Option<&[Uuid]>,
) -> Result<Vec<Concern>, StoreError> {
    let snoozes = Snoozes::read(pool).await?;
    // Snoozed concerns must not crowd the others out of the list.
    let most = u16::try_from(snoozes.most_of_a_check()).ok().and_then(|snoozed| snoozed.checked_add(MOST_OF_A_STATE));
    let mut all = concerns_with_snoozed(pool, tenants, destinations, most).await?;
    all.retain(|one| !snoozes.covers(one));
    Ok(all)
}

/// The status, the doctor, the metrics and the notifications all begin with this list.
pub(crate) async fn concerns_with_snoozed(
    pool: &Pool,
    tenants: Option<&[Uuid]>,
    destinations: Option<&[Uuid]>,
    most_of_a_kind: Option<u16>,
) -> Result<Vec<Concern>, StoreError> {
    let mut all = open_concerns::read(pool, tenants, destinations, most_of_a_kind).await?;
    all.extend(conditions::concerns(pool, tenants, destinations).await?);
    Ok(all)
}

/// What a caller who sees only these destinations and tokens learns of a finding.
fn for_tenant(finding: RecordedFinding, visible: &[DestinationState], tokens: &[Uuid]) -> Option<RecordedFinding> {
    let own = visible.iter().filter(|one| finding.destinations.contains(&one.id));
    let (destinations, names): (Vec<_>, Vec<_>) = own.map(|one| (one.id, one.name.as_str())).unzip();
    match finding.check {
        AttentionKind::Restore | AttentionKind::DatabaseDisk => Some(finding),
        AttentionKind::Expiry if tokens.iter().any(|id| stored_text::is_about_token(&finding.subject, *id)) => {
            let advice =
                "Ask an administrator for a new token with the same name. This warning ends once that one is used.";
            Some(RecordedFinding { advice: advice.to_owned(), ..finding })
        }
        _ if destinations.is_empty() => None,
        // Their texts can quote the settings of other tenants.
        AttentionKind::Bundles | AttentionKind::HostsDisagree => {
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
    let Some(job) = store::find_tenant_job(pool, TenantId(problem.tenant), JobId(id)).await? else { return Ok(None) };
    let partner = explain::read_partner_side(pool, &job, &explain::Family::read(pool, &job).await?).await?;
    Ok(partner.awaited.filter(|awaited| !awaited.over).map(|awaited| Timestamp(awaited.until)))
}

pub(crate) async fn fill_in_causes(pool: &Pool, listed: &mut [Problem]) -> Result<(), OperationError> {
    let mut summaries = HashMap::new();
    for tenant in listed.iter().map(|problem| problem.tenant).collect::<BTreeSet<_>>() {
        let lacking = listed.iter().filter(|one| one.tenant == tenant && needs_job(one.state, one.why.as_deref()));
        let ids: Vec<_> = lacking.filter_map(|one| one.job).collect();
        if !ids.is_empty() {
            summaries.extend(jobs::list_by_id(pool, tenant, &ids).await?.into_iter().map(|job| (job.job, job)));
        }
    }
    let answered = listed.iter().filter(|one| matches!(one.state, FileState::RowsRefused | FileState::Contradicted));
    let standings = Standings::read(pool, &answered.filter_map(|one| one.job).collect::<Vec<_>>()).await?;
    for one in listed {
        let summary = one.job.and_then(|job| summaries.get(&job));
        one.is_refused = summary.is_some_and(JobSummary::is_refused);
        one.why = owed_rows(pool, one.state, one.job).await?.or(one.why.take());
        one.why = match one.job.and_then(|job| cause_in_answers(one.state, &standings.of(job)?)) {
            Some(cause) => best_cause(one.state, Some(cause), None),
            None => best_cause(one.state, one.why.take(), summary),
        };
    }
    Ok(())
}

/// The problems in the form of concerns. One that has missed its deadline is a concern of that kind too.
pub fn as_concerns(listed: &[Problem]) -> Vec<Concern> {
    let of_problem = |problem: &Problem| {
        let concern = |kind| Concern {
            kind,
            tenant: problem.tenant,
            destination: problem.destination,
            destination_name: problem.destination_name.clone(),
            job: problem.job,
            subject: problem.delivery_key.clone().unwrap_or_else(|| "an expected file".to_owned()),
            why: problem.why.clone(),
            answer: None,
            created_at: problem.created_at,
            identity: format!("{}/{}", problem.destination, problem.id),
        };
        // Unknown outcomes are left out, because each of their jobs is a concern already.
        let kind = AttentionKind::of_delivery(problem.state).filter(|kind| kind.treatment().source == Source::Problem);
        let kinds: BTreeSet<_> =
            kind.into_iter().chain(problem.late.then_some(AttentionKind::DeadlineMissed)).collect();
        kinds.into_iter().map(concern).collect::<Vec<_>>()
    };
    listed.iter().flat_map(of_problem).collect()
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
