//! Reads all facts that policy needs to decide whether a job may run, in one statement.

use std::collections::HashMap;
use std::time::Duration;

use sqlx::types::Json;
use uuid::Uuid;
use waybill_rules::job::status::Status;
use waybill_rules::policy::{
    Clock, Conditions, DestinationFacts, DestinationRules, Load, Pause, PolicyInput, State, Weekday,
};

use crate::database::error::{StoreError, stored};
use crate::database::pools::Pool;
use crate::database::statement::run;
use crate::destinations::destination_state::{DestinationPause, pause, seconds};

const ACT: &str = "policy_facts";

/// A queued job and the state of its destination, read at one moment of the database's clock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PolicyFacts {
    /// Policy applies only if this is Queued.
    pub status: Status,
    /// The job's version. A claim or rejection succeeds only if it is unchanged.
    pub version: i32,
    pub tenant: Uuid,
    pub destination: Uuid,
    pub scope: serde_json::Value,
    pub delivery_key: String,
    /// The original that it replaces.
    pub replaces: Option<Uuid>,
    /// What is left until `not_before`; zero if the job has none or is due.
    pub starts_in: Duration,
    pub destination_tenant: Uuid,
    pub destination_name: String,
    pub enabled: bool,
    /// The problem that a person has to fix at the destination, if any.
    pub attention: Option<String>,
    /// Set while the destination is unreachable. Its `probing` never names this job.
    pub pause: Option<DestinationPause>,
    /// Day of the week in UTC, from 0 for Monday to 6.
    pub weekday: u8,
    /// Second of the day in UTC.
    pub second_of_day: u32,
    /// The number of claims at this destination within the rate limit's period, whatever their outcome.
    pub started: u32,
    /// How long ago the oldest of them was; zero if there is none.
    pub oldest_start: Duration,
    /// The destination's rules as stored in the database, which may be newer than this host's.
    pub rules: serde_json::Value,
    /// True if sessions are limited, so that a claim takes a session slot.
    pub sessions_limited: bool,
    /// The trace of the request that created the job.
    pub trace_parent: Option<String>,
    pub conditions: Conditions,
}

impl PolicyFacts {
    /// Returns the input of the policy for a host that serves the destination under these rules. It accepts any delivery
    /// key and has no jitter.
    pub fn policy_input<'a>(&'a self, rules: &'a DestinationRules) -> PolicyInput<'a> {
        let state = match (&self.attention, &self.pause) {
            (Some(why), _) => State::NeedsAttention { why },
            (None, Some(pause)) => State::Paused(Pause { left: pause.left, probing: pause.probing.is_some() }),
            (None, None) => State::Ready,
        };
        const DAY: u32 = 86_400;
        let offset = rules.time_zone.as_ref().map_or(0, |zone| zone.at(self.conditions.now).offset().seconds());
        let local = ((u32::from(self.weekday) + 7) * DAY + self.second_of_day).saturating_add_signed(offset);
        let day = Weekday::ALL.get((local / DAY % 7) as usize).copied().unwrap_or(Weekday::Monday);
        PolicyInput {
            tenant: self.tenant,
            scope: &self.scope,
            new_key: (self.replaces.is_none() && !self.conditions.cannot_be_built())
                .then_some(self.delivery_key.as_str()),
            starts_in: self.starts_in,
            destination: Some(DestinationFacts {
                tenant: self.destination_tenant,
                name: &self.destination_name,
                served: true,
                enabled: self.enabled,
                state,
                rules,
                keys: None,
                load: Load { started: self.started, oldest: self.oldest_start },
            }),
            clock: Clock { day, second: local % DAY },
            jitter: 0,
        }
    }
}

/// Reads the facts, or returns `None` if there is no such job. `rate_period` is the period of the destination's rate
/// limit. Without one, claims are not counted.
pub async fn policy_facts(
    pool: &Pool,
    job: Uuid,
    rate_period: Option<Duration>,
) -> Result<Option<PolicyFacts>, StoreError> {
    let mut connection = pool.acquire(ACT).await?;
    let row = sqlx::query_file!("src/attempts/policy_facts.sql", job, rate_period.map(|period| period.as_secs_f64()))
        .fetch_optional(&mut *connection)
        .await
        .map_err(|error| StoreError::sort(ACT, error))?;
    let Some(row) = row else { return Ok(None) };
    Ok(Some(PolicyFacts {
        status: stored(ACT, &row.status)?,
        version: row.version,
        tenant: row.tenant_id,
        destination: row.destination_id,
        scope: row.scope,
        delivery_key: row.delivery_key,
        replaces: row.replaces_job_id,
        starts_in: seconds(row.starts_in),
        destination_tenant: row.destination_tenant_id,
        destination_name: row.destination_name,
        enabled: row.enabled,
        attention: row.attention_why,
        pause: pause(row.pause_failures, row.paused_since, row.paused_left, row.probing),
        weekday: u8::try_from(row.weekday).map_err(|error| StoreError::unreadable(ACT, error))?,
        second_of_day: u32::try_from(row.second_of_day).map_err(|error| StoreError::unreadable(ACT, error))?,
        started: u32::try_from(row.started).unwrap_or(u32::MAX),
        oldest_start: seconds(row.oldest_start),
        rules: row.rules,
        sessions_limited: row.sessions_limited,
        trace_parent: row.trace_parent,
        conditions: row.conditions.0,
    }))
}

/// Reads the conditions of a job, which must exist.
pub async fn job_conditions(pool: &Pool, job: Uuid) -> Result<Conditions, StoreError> {
    let found = conditions_of_jobs(pool, &[job]).await?.remove(&job);
    found.ok_or_else(|| StoreError::sort("job_conditions", sqlx::Error::RowNotFound))
}

/// Reads the conditions of each of these jobs.
pub async fn conditions_of_jobs(pool: &Pool, jobs: &[Uuid]) -> Result<HashMap<Uuid, Conditions>, StoreError> {
    if jobs.is_empty() {
        return Ok(HashMap::new());
    }
    let query = sqlx::query!(
        r#"-- store::job_conditions
           -- The subquery hides the array's length from the planner, which then keeps one plan for all calls.
           SELECT asked.id AS "job!", job_conditions(job) || jsonb_build_object('reply_fields', (
                      SELECT coalesce(jsonb_object_agg(name, value), '{}') FROM reply_fields WHERE job_id = asked.id), 'open_result', (
                      SELECT id FROM answers WHERE about_job = asked.id AND needs_person LIMIT 1), 'unknown_result', (
                      SELECT problem FROM unread_results WHERE job_id = asked.id LIMIT 1),
                      'refused_result', reason_of_refused_result(asked.id)) AS "conditions!: Json<Conditions>"
           FROM unnest((SELECT $1::uuid[])) AS asked (id),
                LATERAL (SELECT job FROM export_jobs AS job WHERE id = asked.id OFFSET 0) AS found"#,
        jobs
    );
    Ok(run!(pool, "job_conditions", query.fetch_all)?.into_iter().map(|row| (row.job, row.conditions.0)).collect())
}
