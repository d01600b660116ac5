//! Which version of a destination each host serves, and which version is active ("in force" in names and columns).
//!
//! The SQL function `may_take_effect` decides between two versions.

use std::collections::BTreeMap;

use serde::Serialize;
use sqlx::types::Json;
use uuid::Uuid;
use waybill_rules::expected::ExpectedFiles;
use waybill_rules::schedule::Schedule;

use crate::database::connection::Connection;
use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;
use crate::database::timestamp::Timestamp;

/// A process that serves bundles.
#[derive(Debug, Clone)]
pub struct ServingHost {
    /// As in the list of hosts.
    pub id: String,
    /// Equal for two processes that read the same partners directory.
    pub directory: String,
}

/// Why a host presents a version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Occasion {
    /// The host did not serve the destination before.
    Start,
    /// The destination's files changed while the host ran.
    Edit,
    /// The host's periodic comparison of its versions with the database.
    Comparison,
    /// The host compares so soon after a start or an outage that other hosts may not have reported yet.
    Reconnected,
}

impl Occasion {
    const fn as_str(self) -> &'static str {
        match self {
            Self::Start => "start",
            Self::Edit => "edit",
            Self::Comparison => "comparison",
            Self::Reconnected => "reconnected",
        }
    }
}

/// A destination as a host's bundle has it. The columns of `destination_versions` explain the fields.
#[derive(Debug, Serialize)]
pub struct ServedVersion<'a> {
    pub destination_id: Uuid,
    pub revision: i32,
    pub digest: &'a str,
    pub query_digest: &'a str,
    pub parameters: &'a [String],
    pub required_parameters: Option<&'a [String]>,
    pub typed_parameters: &'a [String],
    pub description: &'a BTreeMap<String, String>,
    pub signed_by: Option<&'a [String]>,
    pub signed_at: Option<Timestamp>,
    pub schedules: &'a [Schedule],
    pub receiver: String,
    #[serde(skip)]
    pub expected_files: Option<&'a ExpectedFiles>,
    #[serde(skip)]
    pub occasion: Occasion,
}

/// What changed when a version became active.
#[derive(Debug)]
pub struct Change {
    pub destination: Uuid,
    /// The description of the changes that is stored in the audit.
    pub changes: Option<String>,
    pub removed_schedules: Vec<String>,
}

pub(super) async fn may_take_effect(
    connection: &mut Connection,
    host: &ServingHost,
    version: &ServedVersion<'_>,
) -> sqlx::Result<bool> {
    sqlx::query_scalar!(
        r#"-- store::may_take_effect
           SELECT may_take_effect($1, $2, $3, $4, $5, $6, $7) AS "may!""#,
        host.id,
        host.directory,
        version.occasion.as_str(),
        version.destination_id,
        version.revision,
        version.digest,
        version.signed_at.map(|at| at.0)
    )
    .fetch_one(connection)
    .await
}

pub(super) async fn make_active(
    connection: &mut Connection,
    host: &ServingHost,
    version: &ServedVersion<'_>,
) -> sqlx::Result<Change> {
    let row = sqlx::query!(
        r#"-- store::activate_version
           SELECT changes, removed AS "removed!" FROM activate_version($1, $2, $3, $4), sync_expected_files($5, $6)"#,
        host.id,
        host.directory,
        version.occasion.as_str(),
        Json(version) as _,
        version.destination_id,
        version.expected_files.map(Json) as _
    )
    .fetch_one(connection)
    .await?;
    Ok(Change { destination: version.destination_id, changes: row.changes, removed_schedules: row.removed })
}

pub(super) async fn record_served_in(
    connection: &mut Connection,
    host: &ServingHost,
    version: &ServedVersion<'_>,
) -> sqlx::Result<()> {
    sqlx::query!(
        "-- store::record_served_version
         SELECT FROM record_served_version($1, $2, $3)",
        host.id,
        host.directory,
        Json(version) as _
    )
    .execute(connection)
    .await
    .map(drop)
}

/// Records the version that a host serves, without making it active.
pub async fn record_served(pool: &Pool, host: &ServingHost, version: &ServedVersion<'_>) -> Result<(), StoreError> {
    const ACT: &str = "record_served_version";
    let mut connection = pool.acquire(ACT).await?;
    record_served_in(&mut connection, host, version).await.map_err(|error| StoreError::sort(ACT, error))
}

/// Records that a running host no longer serves these destinations.
pub async fn withdraw(pool: &Pool, host: &ServingHost, destinations: &[Uuid]) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::withdraw_served_versions
         SELECT FROM withdraw_served_versions($1, $2, $3)",
        host.id,
        destinations,
        "this host no longer has a valid bundle for the destination; if it has refused one, see the action bundle.refuse"
    );
    run!(pool, "withdraw_served_versions", query.execute).map(drop)
}

/// Writes to the audit log that a host again serves these destinations, which it had withdrawn.
pub async fn audit_return(pool: &Pool, host: &ServingHost, destinations: &[Uuid]) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::audit_served_again
         SELECT FROM audit_served_again($1, $2)",
        host.id,
        destinations
    );
    run!(pool, "audit_served_again", query.execute).map(drop)
}

/// A destination whose version on this host is not the active one, or not the one recorded for this host.
#[derive(Debug)]
pub struct Mismatch {
    pub destination: Uuid,
    /// The database knows which version this host serves.
    pub is_recorded: bool,
    pub is_active: bool,
    pub may_take_effect: bool,
    /// How the host's version differs from the active one, if both are stored.
    pub difference: Option<String>,
}

/// Compares all that a host serves with the database, in one statement.
pub async fn compare(
    pool: &Pool,
    host: &ServingHost,
    occasion: Occasion,
    versions: &[ServedVersion<'_>],
) -> Result<Vec<Mismatch>, StoreError> {
    let destinations: Vec<Uuid> = versions.iter().map(|version| version.destination_id).collect();
    let revisions: Vec<i32> = versions.iter().map(|version| version.revision).collect();
    let digests: Vec<String> = versions.iter().map(|version| version.digest.to_owned()).collect();
    let dates: Vec<_> = versions.iter().map(|version| version.signed_at.map(|at| at.0)).collect();
    let query = sqlx::query_as!(
        Mismatch,
        r#"-- store::compare_versions
           SELECT own.id AS "destination!",
                  served.digest IS NOT DISTINCT FROM own.digest AS "is_recorded!",
                  is_active AS "is_active!",
                  may_take_effect($1, $2, $3, own.id, own.revision, own.digest, own.signed_at) AS "may_take_effect!",
                  (SELECT describe_changes(active.description, description) FROM destination_versions
                   WHERE destination_id = own.id AND digest = own.digest) AS difference
           FROM unnest($4::uuid[], $5::integer[], $6::text[], $7::timestamptz[]) AS own (id, revision, digest, signed_at)
           LEFT JOIN served_versions AS served ON served.destination_id = own.id AND served.host_id = $1
           LEFT JOIN destination_versions AS active ON active.destination_id = own.id AND active.active_since IS NOT NULL
           -- After a restore, the active version can be this one, with the signatures of an earlier copy.
           CROSS JOIN LATERAL (
               SELECT active.digest IS NOT DISTINCT FROM own.digest
                      AND (own.signed_at > coalesce(active.signed_at, '-infinity')) IS NOT TRUE
           ) AS compared (is_active)
           WHERE served.digest IS DISTINCT FROM own.digest OR NOT is_active"#,
        host.id,
        host.directory,
        occasion.as_str(),
        &destinations,
        &revisions,
        &digests,
        &dates as _
    );
    run!(pool, "compare_versions", query.fetch_all)
}

/// A running host whose version of a destination is not the active one, or does not have the highest revision.
#[derive(Debug)]
pub struct Disagreement {
    pub host: String,
    pub destination: Uuid,
    pub destination_name: String,
    pub revision: i32,
    pub highest_revision: i32,
    /// How the host's version differs from the active one.
    pub difference: Option<String>,
    /// The two differ only in the names of files and variables that hold credentials and addresses, which may be
    /// intended.
    pub only_references: bool,
}

/// Lists the hosts that disagree with the active version. A host gets ten seconds to pick up a change before it is
/// listed.
pub async fn disagreements(pool: &Pool) -> Result<Vec<Disagreement>, StoreError> {
    let query = sqlx::query_as!(
        Disagreement,
        r#"-- store::disagreements
           SELECT served.host_id AS host, destination.id AS destination, destination.name AS destination_name, own.revision,
                  destination.revision AS highest_revision,
                  describe_changes(active.description, own.description) AS difference,
                  own.revision = destination.revision AND NOT EXISTS (
                      SELECT FROM jsonb_each(active.description) AS theirs FULL JOIN jsonb_each(own.description) AS ours USING (key)
                      WHERE theirs.value IS DISTINCT FROM ours.value AND key !~ '_(file|env)$') AS "only_references!"
           FROM served_versions AS served
           JOIN destinations AS destination ON destination.id = served.destination_id
           JOIN destination_versions AS own ON own.destination_id = served.destination_id AND own.digest = served.digest
           JOIN destination_versions AS active ON active.destination_id = served.destination_id AND active.active_since IS NOT NULL
           WHERE (own.digest <> active.digest OR own.revision < destination.revision) AND is_still_served(served)
             AND (served.recorded_at > active.active_since OR active.active_since < clock_timestamp() - interval '10 seconds')"#
    );
    run!(pool, "disagreements", query.fetch_all)
}
