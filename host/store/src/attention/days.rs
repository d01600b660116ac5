//! Lists and counts the files that were due on a day, and reads the schedules from which future ones are predicted.

use std::ops::Range;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sqlx::types::Json;
use time::OffsetDateTime;
use uuid::Uuid;
use waybill_rules::expected::ExpectedFiles;
use waybill_rules::job::delivery_key::partner_key;
use waybill_rules::pieces::Pieces;

use super::problems::{FileState, StoredState};
use crate::answers::summaries::Standing;
use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;
use crate::database::timestamp::Timestamp;

/// A file that was or will be due.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct DueFile {
    #[serde(default)]
    pub tenant: Uuid,
    pub destination: Uuid,
    pub destination_name: String,
    /// The time of its scheduled run, or else its deadline, or else the time from which it could start.
    pub due_at: Timestamp,
    pub state: FileState,
    /// Its state is `contradicted` only because the partner has refused the whole file.
    #[serde(default)]
    pub is_refused: bool,
    /// It waits until a person approves it.
    #[serde(default)]
    pub awaits_approval: bool,
    /// When its first job was created.
    #[serde(default)]
    pub created_at: Option<Timestamp>,
    /// Null while it has no job.
    pub delivery_key: Option<String>,
    /// The job that the state is about.
    pub job: Option<Uuid>,
    /// The id by which an expected file without a job can be dismissed.
    pub problem: Option<Uuid>,
    /// The file's name, once it has one.
    pub file: Option<String>,
    /// The partner gets the file of an earlier delivery once more.
    pub is_resend: bool,
    /// How many files it has, if it is a set. `file` is then only one of them.
    pub files_in_set: Option<u32>,
    /// Present if it is a run, whose pieces are not listed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pieces: Option<Box<Pieces>>,
    pub rows: Option<u64>,
    pub deadline: Option<Timestamp>,
    /// When the file got its final name, if it is recorded as delivered and that time is known.
    pub delivered_at: Option<Timestamp>,
    /// The time zone of its destination, if it has a job and that is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<String>,
    /// Why it is not delivered, in a sentence.
    pub why: Option<String>,
    /// What the partner's answers say about it. Present if the destination has a reader for answers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub standing: Option<Standing>,
}

/// A due file, with the facts from which its `why` is written.
#[derive(Debug, Deserialize)]
pub struct ListedFile {
    #[serde(flatten)]
    pub file: DueFile,
    pub cause: Option<Cause>,
}

/// Why a file is not delivered.
#[derive(Debug, Deserialize)]
#[serde(tag = "code", rename_all = "snake_case")]
pub enum Cause {
    NoJob { why: Option<String> },
    Skipped { by: Option<String> },
    UnreadResult { why: Option<String> },
    Dismissed { by: Option<String>, why: Option<String> },
    Recorded { why: Option<String> },
}

#[derive(Debug, Deserialize)]
pub struct DueFiles {
    /// The files that need attention come first. Within each group, they are ordered by due time.
    pub listed: Vec<ListedFile>,
    pub counts: Vec<StateCount>,
}

#[derive(Debug, Deserialize)]
pub struct StateCount {
    pub tenant: Uuid,
    pub state: FileState,
    pub files: u32,
}

/// Whether several tenants share one list, or each has its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Grouping {
    Together,
    ByTenant,
}

/// Counts the files that were due in a span of time, and lists the first `most` of each group.
pub async fn due_files(
    pool: &Pool,
    tenants: &[Uuid],
    grouping: Grouping,
    destinations: Option<&[Uuid]>,
    span: &Range<OffsetDateTime>,
    most: u32,
) -> Result<DueFiles, StoreError> {
    let went_wrong: Vec<_> =
        FileState::ALL.into_iter().filter(|state| state.needs_person()).map(FileState::code).collect();
    let query = sqlx::query_file_scalar!(
        "src/attention/due_files.sql",
        tenants,
        destinations,
        span.start,
        span.end,
        &went_wrong,
        i64::from(most),
        grouping == Grouping::ByTenant
    );
    Ok(run!(pool, "due_files", query.fetch_one)?.0)
}

impl DueFile {
    /// The name under which a list shows this file. `None` if only its delivery key is known.
    pub fn label(&self) -> Option<String> {
        if let Some((pieces, key)) = self.pieces.as_ref().zip(self.delivery_key.as_ref()) {
            return Some(format!("{key} ({})", pieces.in_short()));
        }
        let name = match self.files_in_set.zip(self.delivery_key.as_deref()) {
            Some((files, key)) => format!("{} ({files} files)", partner_key(key)),
            None => self.file.clone()?,
        };
        Some(if self.is_resend { format!("resend of {name}") } else { name })
    }
}

/// How many files of a destination, on one day, are in one state.
#[derive(Debug)]
pub struct DayCount {
    pub destination: Uuid,
    /// Counted from 0.
    pub day: i32,
    pub state: StoredState,
    pub count: i64,
    /// How many of them arrived by their deadline, or on their day if they had no deadline. It is counted only if the
    /// caller asked for a single destination.
    pub on_time: i64,
    /// How many of them ended because a person canceled their job or did not approve it. Counted like `on_time`.
    pub canceled: i64,
}

/// Counts the files of each day. `bounds` has the start of each day, and then the end of the last.
pub async fn counts_by_day(
    pool: &Pool,
    tenant: Uuid,
    destinations: &[Uuid],
    bounds: &[OffsetDateTime],
) -> Result<Vec<DayCount>, StoreError> {
    let query = sqlx::query_as!(
        DayCount,
        r#"-- store::counts_by_day
           SELECT destination AS "destination!", width_bucket(due_at, $3::timestamptz[]) - 1 AS "day!", state AS "state!: _", count(*) AS "count!",
                  count(*) FILTER (WHERE cardinality($2::uuid[]) = 1 AND (
                      SELECT coalesce(at <= (SELECT deadline FROM deliveries WHERE tenant_id = $1 AND delivery_key = due.key),
                                      width_bucket(at, $3) <= width_bucket(due.due_at, $3))
                      FROM (SELECT coalesce(publish_intended_at, (SELECT max(publish_intended_at) FROM export_jobs
                                                                  WHERE piece_of = coalesce(own.replaces_job_id, own.id))) AS at
                            FROM export_jobs AS own WHERE id = due.job AND status = 'Completed') AS delivered)) AS "on_time!",
                  count(*) FILTER (WHERE cardinality($2::uuid[]) = 1 AND state IN ('rejected', 'rows_owed', 'rows_to_follow', 'rows_settled', 'dismissed')
                                     AND (SELECT status IN ('Canceled', 'Stopped') FROM export_jobs WHERE id = due.job)) AS "canceled!"
           FROM files_due(ARRAY[$1::uuid], $2, ($3::timestamptz[])[1], $3[cardinality($3)]) AS due GROUP BY 1, 2, 3"#,
        tenant,
        destinations,
        bounds
    );
    run!(pool, "counts_by_day", query.fetch_all)
}

/// The times at which files of a destination will be due: those of a schedule, or of its expected files.
#[derive(Debug)]
pub struct Plan {
    pub tenant: Uuid,
    pub destination: Uuid,
    pub destination_name: String,
    /// The schedule's name. `None` for expected files.
    pub schedule: Option<String>,
    pub times: Json<ExpectedFiles>,
    /// Each file that was due up to this time has a job, or is recorded as missing.
    pub done_through: OffsetDateTime,
}

pub async fn plans(pool: &Pool, tenants: &[Uuid], destinations: Option<&[Uuid]>) -> Result<Vec<Plan>, StoreError> {
    let query = sqlx::query_as!(
        Plan,
        r#"-- store::plans
           SELECT tenant_id AS "tenant!", id AS "destination!", name AS "destination_name!", schedule,
                  CASE WHEN schedule IS NOT NULL THEN greatest(since, last_at)
                       WHEN expected_delivery(id, counts_from, last_at, last_at) IS NULL THEN since ELSE last_at END AS "done_through!",
                  jsonb_build_object('cron', definition -> 'cron', 'time_zone', definition -> 'time_zone',
                                     'days_off', definition -> 'days_off', 'on_day_off', definition -> 'on_day_off',
                                     'calendar', definition -> 'calendar') AS "times!: _"
           FROM (SELECT destination_id, name AS schedule, definition, since, last_occurrence AS last_at, NULL::timestamptz AS counts_from
                 FROM schedules
                 UNION ALL
                 SELECT destination_id, NULL, definition, since, due_at, counts_from FROM expected_files) AS plan
           JOIN destinations_among($1, $2) ON id = destination_id
           WHERE enabled"#,
        tenants,
        destinations
    );
    run!(pool, "plans", query.fetch_all)
}

/// A destination's last delivery, and the next that already has a job.
#[derive(Debug)]
pub struct LastAndNext {
    pub destination: Uuid,
    pub last_job: Option<Uuid>,
    pub last_at: Option<Timestamp>,
    pub next_at: Option<Timestamp>,
}

pub async fn last_and_next(pool: &Pool, tenant: Uuid, destinations: &[Uuid]) -> Result<Vec<LastAndNext>, StoreError> {
    let query = sqlx::query_as!(
        LastAndNext,
        r#"-- store::last_and_next
           SELECT destinations.id AS destination, last.id AS "last_job?", last.publish_intended_at AS "last_at?: _",
                  (SELECT min(greatest(created_at, not_before)) FROM export_jobs
                   WHERE destination_id = destinations.id AND status IN ('Queued', 'Running', 'Delivering')) AS "next_at?: _"
           FROM destinations
           LEFT JOIN LATERAL (
               -- Jobs are delivered in about the order of their creation, which is the order that an index has.
               SELECT * FROM (SELECT id, publish_intended_at FROM export_jobs
                              WHERE destination_id = destinations.id AND status = 'Completed' AND publish_intended_at IS NOT NULL
                              ORDER BY created_at DESC LIMIT 20) AS newest
               ORDER BY publish_intended_at DESC LIMIT 1) AS last ON true
           WHERE tenant_id = $1 AND destinations.id = ANY ($2)"#,
        tenant,
        destinations
    );
    run!(pool, "last_and_next", query.fetch_all)
}

/// The database's present time, and whether it is in recovery mode.
#[derive(Debug)]
pub struct Present {
    /// The installation is in recovery mode, so the database may lack recent deliveries.
    pub is_held: bool,
    pub now: OffsetDateTime,
}

pub async fn present(pool: &Pool) -> Result<Present, StoreError> {
    let query = sqlx::query_as!(
        Present,
        r#"-- store::present
           SELECT installation_in_recovery_mode() AS "is_held!", clock_timestamp() AS "now!""#
    );
    run!(pool, "present", query.fetch_one)
}
