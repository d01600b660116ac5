//! Reads what is recorded about jobs.
//!
//! The facts that every job has are read for all jobs at once. Those that only some states have, such as the checks of
//! a file that was sent, are read for each job in such a state.

use std::collections::{BTreeSet, HashMap};

use futures::future::try_join_all;
use uuid::Uuid;
use waybill_rules::ids::TenantId;
use waybill_rules::job::model::Job;
use waybill_rules::policy::Conditions;
use waybill_rules::zone::Zone;
use waybill_store::attention::problems::{self, ProblemOfDelivery};
use waybill_store::rows::of_job::RowsOfJob;
use waybill_store::{self as store, DestinationState, Pool, StoreError};

use super::alert::Alert;
use super::changed_query::ChangedQuery;
use super::{Family, Record, conditions, copies, file_set, held, queue_reason, read_partner_side, rows};
use crate::destinations::{disabled_by, is_retired};
use crate::jobs::waiting::waits_of;
use crate::tenants;

/// The facts that are read for all jobs at once.
struct Common {
    conditions: HashMap<Uuid, Conditions>,
    destinations: Vec<DestinationState>,
    zones: Zones,
    tenant_options: HashMap<Uuid, Option<String>>,
    problems: Vec<ProblemOfDelivery>,
    rows: HashMap<Uuid, RowsOfJob>,
}

impl Common {
    async fn read(pool: &Pool, jobs: &[Job], conditions: HashMap<Uuid, Conditions>) -> Result<Self, StoreError> {
        let known: Vec<_> = jobs.iter().filter_map(|job| Some((job, conditions.get(&job.id)?))).collect();
        let keys: Vec<_> =
            known.iter().map(|(job, conditions)| (job.tenant, key_of_problem(job, conditions))).collect();
        let by_id: Vec<_> = known.iter().map(|(job, conditions)| (job.id, *conditions)).collect();
        let destinations: Vec<_> = jobs.iter().map(|job| job.destination).collect();
        let mut tenant_options = HashMap::new();
        for tenant in jobs.iter().map(|job| job.tenant).collect::<BTreeSet<_>>() {
            tenant_options.insert(tenant, tenants::name_in_commands(pool, tenant).await?);
        }
        Ok(Self {
            problems: problems::of_deliveries(pool, &keys).await?,
            rows: rows::read(pool, &by_id).await?,
            zones: Zones::read(pool, &destinations).await?,
            destinations: store::destinations_among(pool, None, Some(&destinations)).await?,
            tenant_options,
            conditions,
        })
    }
}

/// A member's problem is recorded under the delivery key of its set.
fn key_of_problem<'a>(job: &'a Job, conditions: &'a Conditions) -> &'a str {
    conditions.set.as_ref().and_then(|set| set.files.last()).map_or(&job.delivery_key, |own| &own.delivery_key)
}

impl Record {
    /// The job is read before its events. An outcome and its event are one commit, so the events are never behind the state.
    pub(crate) async fn read(pool: &Pool, job: Job) -> Result<Self, StoreError> {
        let (record, common) = Self::read_with_common(pool, job).await?;
        record.with_member(pool, &common).await
    }

    /// Like [`Self::read`], for each of these jobs.
    pub(super) async fn read_all(pool: &Pool, jobs: Vec<Job>) -> Result<Vec<Self>, StoreError> {
        let (families, conditions) = Box::pin(Family::read_all(pool, &jobs)).await?;
        let common = Box::pin(Common::read(pool, &jobs, conditions)).await?;
        let read = async |(job, family)| {
            Box::pin(Self::with(pool, job, family, &common)).await?.with_member(pool, &common).await
        };
        try_join_all(jobs.into_iter().zip(families).map(read)).await
    }

    /// Leaves out the member that the job of a set waits for.
    pub(super) async fn read_alone(pool: &Pool, job: Job) -> Result<Self, StoreError> {
        Ok(Self::read_with_common(pool, job).await?.0)
    }

    async fn read_with_common(pool: &Pool, job: Job) -> Result<(Self, Common), StoreError> {
        let jobs = std::slice::from_ref(&job);
        let (mut families, conditions) = Box::pin(Family::read_all(pool, jobs)).await?;
        let common = Box::pin(Common::read(pool, jobs, conditions)).await?;
        Ok((Box::pin(Self::with(pool, job, families.pop().unwrap_or_default(), &common)).await?, common))
    }

    async fn with_member(mut self, pool: &Pool, common: &Common) -> Result<Self, StoreError> {
        if let Some(id) = file_set::member_with_dispute(&self.conditions, &common.problems)
            .or(file_set::member_in_the_way(&self.job, &self.conditions))
            .or(file_set::queued_member(&self.job, &self.conditions))
            && let Some(member) = store::find_job(pool, id).await?
        {
            self.member_in_the_way = Some(Box::new(Box::pin(Self::read_alone(pool, member)).await?));
        }
        Ok(self)
    }

    /// Adds the facts that depend on the job's state.
    async fn with(pool: &Pool, job: Job, family: Family, common: &Common) -> Result<Self, StoreError> {
        let conditions = match common.conditions.get(&job.id) {
            Some(conditions) => conditions.clone(),
            // This reports that the job no longer exists.
            None => store::job_conditions(pool, job.id).await?,
        };
        let destination = common.destinations.iter().find(|state| state.id == job.destination).cloned();
        let disabled_by = match &destination {
            Some(state) if !state.enabled => disabled_by(pool, state.id).await?,
            Some(_) | None => None,
        };
        let is_disabled = destination.as_ref().is_some_and(|state| !state.enabled);
        let is_retired = is_disabled && is_retired(pool, job.destination).await?;
        let held = held::is_held(pool, &job).await?;
        let changed_query = ChangedQuery::read(pool, &job).await?;
        let waits = waits_of(pool, &job).await?;
        let problem = common.problems.iter().find(|problem| problem.job == Some(job.id)).cloned();
        let mut partner = read_partner_side(pool, &job, &family).await?;
        if partner.alert.is_none() && partner.answer.is_none() {
            partner.alert = problem.as_ref().and_then(|problem| Alert::of_dispute(&job, problem));
        }
        partner.after_loss = conditions::after_loss(&conditions);
        Ok(Self {
            held,
            rule: queue_reason::Rule::of(&waits, &conditions, destination.as_ref().map_or("", |state| &state.name)),
            may_have_been_replaced: held::may_have_been_replaced(pool, &job).await?,
            problem,
            rows: common.rows.get(&job.id).cloned(),
            unrefused_copy: copies::unrefused_copy(pool, &job, &conditions).await?,
            member_in_the_way: None,
            purged_at: family.purged_at,
            partner,
            destination,
            zone: common.zones.of(TenantId(job.tenant), job.destination),
            tenant_option: common.tenant_options.get(&job.tenant).cloned().flatten(),
            disabled_by,
            is_retired,
            waits,
            changed_query,
            risk_of_replacing: family.risk_of_replacing(pool, &job, Some(&conditions)).await?,
            conditions,
            family,
            job,
        })
    }
}

/// The names of time zones, by tenant and destination.
struct Zones(HashMap<(Uuid, Uuid), String>);

impl Zones {
    async fn read(pool: &Pool, destinations: &[Uuid]) -> Result<Self, StoreError> {
        let zones = store::time_zones(pool, destinations).await?;
        Ok(Self(zones.into_iter().map(|zone| ((zone.tenant, zone.destination), zone.name)).collect()))
    }

    fn of(&self, TenantId(tenant): TenantId, destination: Uuid) -> Zone {
        self.0.get(&(tenant, destination)).and_then(|name| Zone::try_from(name.clone()).ok()).unwrap_or_default()
    }
}

/// The destination's time zone, or UTC.
pub(crate) async fn zone(pool: &Pool, tenant: TenantId, destination: Uuid) -> Result<Zone, StoreError> {
    Ok(Zones::read(pool, &[destination]).await?.of(tenant, destination))
}
