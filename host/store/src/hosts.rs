//! The hosts of an installation, and the heartbeats with which each reports that it is running.

use std::collections::BTreeMap;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sqlx::types::Json;
use uuid::Uuid;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;
use crate::database::timestamp::Timestamp;

/// The time between two heartbeats of a host.
pub const HEARTBEAT: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum HostRole {
    Api,
    Worker,
    Upkeep,
}

impl HostRole {
    pub const ALL: [Self; 3] = [Self::Api, Self::Worker, Self::Upkeep];

    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Api => "api",
            Self::Worker => "worker",
            Self::Upkeep => "upkeep",
        }
    }
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Host {
    pub id: String,
    pub version: String,
    pub roles: Vec<String>,
    /// The ids of its destinations.
    #[schemars(with = "Vec<Uuid>")]
    pub serves: Json<Vec<Uuid>>,
    /// It has not stopped, and was seen in the last 30 seconds.
    pub running: bool,
    pub started_at: Timestamp,
    pub seen_at: Timestamp,
    pub stopped_at: Option<Timestamp>,
    #[schemars(with = "HostReport")]
    pub report: Json<HostReport>,
}

impl Host {
    pub fn runs(&self, role: HostRole) -> bool {
        self.running && self.roles.iter().any(|own| own == role.as_str())
    }
}

/// Each reason for which a bundle or a part of one is refused, with the destinations that keep their earlier settings.
pub type Refusals = BTreeMap<String, Vec<Uuid>>;

/// For each destination, the encryption, signing and approval that its refused files ask for.
pub type RefusedProtection = BTreeMap<Uuid, Vec<String>>;

/// What a host reports about itself.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub struct HostReport {
    /// How far its clock is ahead of the database's.
    pub clock_ahead_seconds: f64,
    /// The free space in its data directory.
    pub free_mib: Option<u32>,
    /// `postgres` or `nats`; null if it needs none.
    pub broker: Option<String>,
    pub broker_unreachable: bool,
    /// The name under which it drains the outbox; null if it does not.
    pub outbox_owner: Option<String>,
    pub claim_leases_off: bool,
    /// The certificates and keys that it uses.
    pub expiries: Vec<Expiry>,
    /// The destinations that sign their files and take finished ones, each as `NAME of TENANT`.
    pub signs_finished_files: Vec<String>,
    /// One sentence for each bundle, or part of one, that it has refused.
    pub refused_bundles: Vec<String>,
    /// For each of those sentences, the destinations that keep their earlier settings.
    pub refused_destinations: Refusals,
    /// For each destination, the protection that its refused files ask for. No host sends with less.
    #[schemars(with = "BTreeMap<String, Vec<String>>")]
    pub refused_protection: RefusedProtection,
    /// Who has signed the bundles that it serves. It is empty unless the host requires signatures.
    pub signers: Vec<Signer>,
    /// Always empty, because a signed bundle with such a `url_file` is refused.
    pub unsigned_url_files: Vec<String>,
    /// Where browsers reach its console; null if it has none.
    pub console_url: Option<String>,
    /// Its last reload was refused, so it runs with earlier settings.
    pub reload_refused: bool,
    /// The keys of its configuration that had changed at its last reload, and take effect only with a restart.
    pub needs_restart: Vec<String>,
    /// Its database roles whose login the database refuses.
    pub refused_logins: Vec<String>,
    /// When the database last refused one of its statements for lack of disk space.
    pub database_full_at: Option<Timestamp>,
    /// That refusal is recent, so the disk may still be full.
    pub database_full: bool,
    /// The latest gap that a failed write has left in its journal.
    pub journal_gap: Option<JournalGap>,
}

/// A key in a host's `allowed_signers`, and the bundles that depend on it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Signer {
    pub name: String,
    /// The key's fingerprint. It is null in the entry for all keys of a person who has signed with several.
    pub key: Option<String>,
    /// The bundles that it has signed.
    pub bundles: Vec<String>,
    /// Those that the host would stop serving if it were removed.
    pub needed_for: Vec<String>,
}

impl Signer {
    pub const COLUMNS: [&str; 4] = ["signer", "key", "has signed", "removing it stops"];

    /// Its row in a table with those columns.
    pub fn cells(&self) -> [String; 4] {
        let listed = |bundles: &[String]| if bundles.is_empty() { "nothing".to_owned() } else { bundles.join(", ") };
        let key = self.key.as_ref().map_or_else(|| "all keys".to_owned(), |key| format!("{key:.19}…"));
        [self.name.clone(), key, listed(&self.bundles), listed(&self.needed_for)]
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct JournalGap {
    /// The machine and the data directory.
    pub place: String,
    /// The time of the first delivery after the gap. The journal covers only later backups. Null if there is none yet.
    pub ended_at: Option<Timestamp>,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Expiry {
    pub what: String,
    /// Null if that could not be read.
    pub at: Option<Timestamp>,
    /// Why it cannot be used, if the reason is not its date.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unusable: Option<String>,
}

/// Records a heartbeat, and deletes the hosts that have sent none for a week.
pub async fn heartbeat(
    pool: &Pool,
    id: &str,
    roles: &[HostRole],
    serves: &[Uuid],
    report: &HostReport,
) -> Result<(), StoreError> {
    let roles: Vec<String> = roles.iter().map(|role| role.as_str().to_owned()).collect();
    let query = sqlx::query!(
        "-- store::heartbeat
        WITH forgotten AS (
            DELETE FROM hosts WHERE id <> $1 AND seen_at < clock_timestamp() - interval '7 days')
        INSERT INTO hosts (id, version, roles, serves, report) VALUES ($1, $2, $3, $4, $5)
        ON CONFLICT (id) DO UPDATE SET serves = $4, report = $5, seen_at = clock_timestamp()",
        id,
        env!("CARGO_PKG_VERSION"),
        &roles,
        Json(serves) as _,
        Json(report) as _
    );
    run!(pool, "heartbeat", query.execute).map(drop)
}

pub async fn stopped(pool: &Pool, id: &str) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::host_stopped
        UPDATE hosts SET stopped_at = clock_timestamp() WHERE id = $1",
        id
    );
    run!(pool, "host_stopped", query.execute).map(drop)
}

/// Lists the hosts, beginning with the one that was seen last.
pub async fn list(pool: &Pool) -> Result<Vec<Host>, StoreError> {
    let query = sqlx::query_as!(
        Host,
        r#"-- store::list_hosts
        SELECT id, version, roles, serves AS "serves: _", started_at, seen_at, stopped_at AS "stopped_at: _", report AS "report: _",
               stopped_at IS NULL AND seen_at > clock_timestamp() - make_interval(secs => $1) AS "running!"
        FROM hosts ORDER BY seen_at DESC LIMIT 1000"#,
        3.0 * HEARTBEAT.as_secs_f64()
    );
    run!(pool, "list_hosts", query.fetch_all)
}
