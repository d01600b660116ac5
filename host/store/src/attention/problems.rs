//! Lists, announces and dismisses problems.
//!
//! A problem is a delivery that needs attention, or an expected file for which no job was created. Only the SQL
//! function `delivery_state` decides which state a delivery has.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sqlx::types::Json;
use uuid::Uuid;
use waybill_rules::ids::TenantId;
pub use waybill_rules::status::delivery::FileState;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;
use crate::database::timestamp::Timestamp;

/// A [`FileState`] in a column of text.
#[derive(Debug, Clone, Copy)]
pub struct StoredState(pub FileState);

impl sqlx::Type<sqlx::Postgres> for StoredState {
    fn type_info() -> sqlx::postgres::PgTypeInfo {
        <str as sqlx::Type<sqlx::Postgres>>::type_info()
    }
}

impl<'r> sqlx::Decode<'r, sqlx::Postgres> for StoredState {
    fn decode(value: sqlx::postgres::PgValueRef<'r>) -> Result<Self, sqlx::error::BoxDynError> {
        Ok(Self(serde_json::from_value(value.as_str()?.into())?))
    }
}

/// A file that needs a person.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Problem {
    pub id: Uuid,
    pub tenant: Uuid,
    pub destination: Uuid,
    pub destination_name: String,
    /// Null for an expected file that has no job.
    pub delivery_key: Option<String>,
    /// The job that the state is about.
    pub job: Option<Uuid>,
    /// The file's name, once it has one.
    pub file: Option<String>,
    pub state: FileState,
    /// Its state is `contradicted` only because the partner has refused the whole file.
    #[serde(default)]
    pub is_refused: bool,
    /// It has missed its deadline.
    pub late: bool,
    /// When an expected file was due.
    pub due_at: Option<Timestamp>,
    pub since: Timestamp,
    /// When its first job was created.
    #[serde(default)]
    pub created_at: Option<Timestamp>,
    /// If the outcome is unknown: the end of the agreed period in which the partner's answer can still settle it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub awaited_until: Option<Timestamp>,
    /// The cause, in a sentence.
    pub why: Option<String>,
}

/// Some of the problems, and how many there are.
#[derive(Debug, Clone, Default, Deserialize)]
pub struct Problems {
    /// The newest first.
    pub listed: Vec<Problem>,
    pub counts: Vec<ProblemCount>,
}

#[derive(Debug, Clone, Deserialize)]
pub struct ProblemCount {
    pub destination: Uuid,
    pub state: FileState,
    pub count: u32,
}

/// Lists at most `most` problems of each state. A filter that is `None` allows all. `why` is set only for a problem
/// that was announced in its present state.
pub async fn list(
    pool: &Pool,
    tenants: Option<&[Uuid]>,
    destinations: Option<&[Uuid]>,
    most: u16,
) -> Result<Problems, StoreError> {
    let query = sqlx::query_file_scalar!("src/attention/list_problems.sql", tenants, destinations, i64::from(most));
    Ok(run!(pool, "list_problems", query.fetch_one)?.0)
}

/// Whether one of these destinations has a problem with this id.
pub async fn is_at(pool: &Pool, problem: Uuid, destinations: &[Uuid]) -> Result<bool, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::problem_is_at
           SELECT EXISTS (SELECT FROM problems WHERE id = $1 AND destination_id = ANY ($2)) AS "found!""#,
        problem,
        destinations
    );
    run!(pool, "problem_is_at", query.fetch_one)
}

/// A problem that has not been announced in its present state.
#[derive(Debug)]
pub struct Unannounced {
    pub id: Uuid,
    pub tenant: Uuid,
    pub job: Option<Uuid>,
    pub state: StoredState,
    pub due_at: Option<Timestamp>,
    /// The time zone in which the destination's files are expected.
    pub time_zone: Option<String>,
    /// The message of the latest event that contradicted the job's recorded outcome.
    pub contradiction: Option<String>,
}

/// Those of these jobs whose delivery has a problem that needs a person.
pub async fn jobs_with_problem(pool: &Pool, jobs: &[Uuid]) -> Result<Vec<Uuid>, StoreError> {
    let query = sqlx::query_scalar!(
        "-- store::jobs_with_problem
         SELECT job.id FROM export_jobs AS job, main_delivery_key(job) AS key
         WHERE job.id = ANY ($1)
           AND (SELECT needs_person FROM open_problems WHERE tenant_id = job.tenant_id AND delivery_key = key)",
        jobs
    );
    run!(pool, "jobs_with_problem", query.fetch_all)
}

/// Lists the problems to announce. An unknown outcome or a person's retry is listed only once it has lasted for
/// `unknown_for` or is late, because most end by themselves. A retry is not listed if its problem was announced before.
/// In recovery mode nothing is listed, because the database may be out of date.
pub async fn unannounced(pool: &Pool, unknown_for: Duration, most: u16) -> Result<Vec<Unannounced>, StoreError> {
    let query = sqlx::query_as!(
        Unannounced,
        r#"-- store::unannounced_problems
           SELECT id AS "id!", tenant_id AS "tenant!", job_id AS job, state AS "state!: _", due_at AS "due_at: _",
                  (SELECT definition ->> 'time_zone' FROM expected_files WHERE destination_id = problem.destination_id) AS time_zone,
                  latest_contradiction(job_id) AS contradiction
           FROM open_problems AS problem
           WHERE needs_person AND NOT is_announced AND NOT installation_in_recovery_mode()
             AND (state <> 'replacing' OR (SELECT why IS NULL FROM problems WHERE id = problem.id))
             AND (state NOT IN ('unknown', 'replacing') OR is_late OR raised_at <= statement_timestamp() - make_interval(secs => $1))
           ORDER BY opened_at LIMIT $2"#,
        unknown_for.as_secs_f64(),
        i64::from(most)
    );
    run!(pool, "unannounced_problems", query.fetch_all)
}

/// Announces a problem, and adds it to the incident of its `cause`. False if it has changed, or another host was faster.
pub async fn announce(pool: &Pool, problem: &Unannounced, why: &str, cause: &str) -> Result<bool, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::announce_problem
           SELECT announce_problem($1, $2, $3, $4, $5) AS "announced!""#,
        problem.id,
        problem.state.0.code(),
        problem.job,
        why,
        cause
    );
    run!(pool, "announce_problem", query.fetch_one)
}

/// The outcome of a dismissal, with the state and the job that the problem had at that moment.
#[derive(Debug, Deserialize)]
pub struct Dismissal {
    pub outcome: DismissalOutcome,
    pub found_state: Option<FileState>,
    pub found_job: Option<Uuid>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub enum DismissalOutcome {
    Dismissed,
    /// It is dismissed, and another job of the delivery now needs a person.
    AnotherIsOpen,
    NothingToDismiss,
    /// An unknown outcome cannot be dismissed. The job must be settled.
    OutcomeUnknown,
    /// The problem is about owed rows, which must be sent or written off.
    RowsOwed,
    /// Nothing was dismissed, because the problem is about another job of the delivery.
    AnotherJob,
}

/// Dismisses the problem that has this id, or that of the job with this id.
pub async fn dismiss(
    pool: &Pool,
    TenantId(tenant): TenantId,
    id: Uuid,
    person: &str,
    reason: &str,
) -> Result<Dismissal, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::dismiss_problem
           SELECT to_jsonb(dismissal) AS "dismissal!: Json<Dismissal>" FROM dismiss_problem($1, $2, $3, $4) AS dismissal"#,
        tenant,
        id,
        person,
        reason
    );
    Ok(run!(pool, "dismiss_problem", query.fetch_one)?.0)
}

/// The latest problem of a delivery, if it needs a person or was dismissed.
#[derive(Debug, Clone)]
pub struct ProblemOfDelivery {
    /// The job that it is about.
    pub job: Option<Uuid>,
    /// It needs a person, who can also dismiss it.
    pub can_be_dismissed: bool,
    pub given_up_by: Option<String>,
    pub given_up_because: Option<String>,
    /// What speaks against the recorded outcome, while that needs a person.
    pub contradiction: Option<String>,
}

pub async fn of_delivery(pool: &Pool, tenant: Uuid, key: &str) -> Result<Option<ProblemOfDelivery>, StoreError> {
    Ok(of_deliveries(pool, &[(tenant, key)]).await?.pop())
}

/// Like [`of_delivery`], for several pairs of a tenant and a delivery key.
pub async fn of_deliveries(pool: &Pool, keys: &[(Uuid, &str)]) -> Result<Vec<ProblemOfDelivery>, StoreError> {
    let (tenants, keys): (Vec<_>, Vec<_>) = keys.iter().map(|(tenant, key)| (*tenant, (*key).to_owned())).unzip();
    let query = sqlx::query_as!(
        ProblemOfDelivery,
        r#"-- store::problem_of_delivery
           SELECT coalesce(open.job_id, latest.job_id) AS job, coalesce(open.state <> 'unknown', false) AS "can_be_dismissed!",
                  given_up_by AS "given_up_by?", given_up_because AS "given_up_because?",
                  CASE WHEN open.state = 'contradicted' THEN latest_contradiction(open.job_id) END AS contradiction
           FROM unnest((SELECT $1::uuid[]), (SELECT $2::text[])) AS asked (tenant, key)
           CROSS JOIN LATERAL (
               SELECT * FROM problems WHERE tenant_id = asked.tenant AND delivery_key = asked.key AND (closed_at IS NULL OR NOT is_about_rows)
               ORDER BY closed_at DESC NULLS FIRST LIMIT 1) AS latest
           LEFT JOIN LATERAL (SELECT job_id, state, needs_person FROM open_problems
                              WHERE tenant_id = asked.tenant AND delivery_key = asked.key OFFSET 0) AS open ON true
           WHERE open.needs_person OR closed_as = 'dismissed'"#,
        &tenants,
        &keys
    );
    run!(pool, "problem_of_delivery", query.fetch_all)
}
