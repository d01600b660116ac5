//! The tables of the configuration. The comments on their fields are its reference.

use std::path::PathBuf;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use waybill_bundle::Limits;
use waybill_store::hosts::HostRole;

/// `[database]`
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Database {
    /// The URL of Waybill's PostgreSQL database. The host replaces the user in it with each of Waybill's database
    /// roles. `WAYBILL_DATABASE_URL` overrides this key.
    pub url: Option<String>,
}

/// `[directories]`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Directories {
    /// The directory that contains the bundles, one subdirectory for each partner. `WAYBILL_PARTNERS` overrides this
    /// key.
    pub partners: PathBuf,
    /// The host's own directory. It contains files that are being built or sent, compiled plugins, the journal used to
    /// recover from a restore, and the database of `--embedded`. `WAYBILL_DATA` overrides this key.
    pub data: PathBuf,
    /// The directory for compiled plugins. By default it is inside `data`; with `--embedded` it is the cache of
    /// `waybill plugin test`, so that nothing is compiled twice. `WAYBILL_PLUGIN_CACHE` overrides this key.
    pub compiled: Option<PathBuf>,
}

/// `[plugins]`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Plugins {
    /// How often the host scans the partners directory. A bundle takes effect once two scans have found the same content, also
    /// when the host starts.
    pub every_seconds: u64,
    /// `[plugins.limits]`: the highest values that a bundle may set in its `[limits]`.
    #[serde(with = "MostLimits")]
    pub limits: Limits,
}

impl Default for Plugins {
    fn default() -> Self {
        Self { every_seconds: 2, limits: Limits::most() }
    }
}

/// `[plugins.limits]` has the keys of a bundle's `[limits]`, with other defaults.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(remote = "Limits", deny_unknown_fields, default = "Limits::most")]
struct MostLimits {
    /// The longest time limit that a bundle may set for building one file.
    build_seconds: u32,
    /// The longest time limit that a bundle may set for one call of `final-name`, `baseline` or `observe`.
    call_seconds: u32,
    /// The longest time limit that a bundle may set for one call of `deliver`, which includes the upload.
    deliver_seconds: u32,
    /// The highest memory limit that a bundle may set for one call of a plugin.
    memory_mib: u32,
    /// The highest size limit that a bundle may set for a built file.
    output_mib: u32,
    /// The highest size limit that a bundle may set for a file that is read back.
    read_back_mib: u32,
}

/// `[signatures]`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Signatures {
    /// The file with the names and SSH keys of the people who may sign bundles, in the format of git and OpenSSH. With this
    /// table, the host serves only signed bundles. An edit of the file takes effect without a restart.
    pub allowed_signers: PathBuf,
    /// How many different people must sign a bundle, from 1 to 5.
    #[serde(default = "two")]
    pub required: u8,
}

const fn two() -> u8 {
    2
}

/// `[worker]`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Worker {
    /// How many jobs this host runs at once. If it serves several tenants, partners or destinations, each gets at most
    /// three quarters of them.
    pub concurrency: usize,
    /// How long a worker's lease on a job lasts after each renewal. Once it has expired, another host may take the job over.
    pub lease_seconds: u64,
    /// How often a worker renews its lease on a job. It must be at most half of `lease_seconds`.
    pub renew_seconds: u64,
    /// How often a worker polls for requests to stop its jobs. Whatever the interval, a request recorded before the
    /// delivery is authorized prevents the delivery.
    pub stop_poll_milliseconds: u64,
    /// How many attempts a job gets before it fails.
    pub max_attempts: i32,
    /// How long a job waits before its second attempt. The wait doubles with each further attempt.
    pub first_backoff_seconds: u64,
    /// The longest wait between two attempts of a job.
    pub longest_backoff_seconds: u64,
    /// How long a host that shuts down waits for the attempts in progress.
    pub shutdown_seconds: u64,
    /// How long an idle connection to a partner stays open. A connection is no longer reused once its age is ten times
    /// this value.
    pub session_idle_seconds: u64,
}

/// `[dispatcher]`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Dispatcher {
    /// How many outbox entries the dispatcher claims at once. The outbox is a database table of messages waiting to be
    /// published to the broker, which notifies workers of jobs.
    pub page: u32,
    /// How often the dispatcher polls the outbox when nothing has notified it.
    pub poll_milliseconds: u64,
    /// How long a dispatcher's claim on an outbox entry lasts.
    pub lease_seconds: u64,
    /// Whether the dispatcher claims outbox entries before it sends them to the broker. If not, only one host may have the role
    /// `upkeep`.
    pub claim_leases: bool,
    /// The name that is recorded on this dispatcher's claims. By default it is made of the machine, the process and a random
    /// number.
    pub owner: Option<String>,
    /// How many claims on one outbox entry may expire without a result, as they do when a dispatcher dies.
    pub max_claims: u16,
    /// Whether an outbox entry that has reached `max_claims` becomes a dead letter, with the reason
    /// `max_claims_exceeded`. If not, it is claimed again indefinitely.
    pub dead_letter_on_max_claims: bool,
    /// How many times sending one outbox entry to the broker may fail. A broker that cannot be reached does not count.
    pub max_failures: u16,
    /// Whether an outbox entry that has reached `max_failures` becomes a dead letter, with the reason
    /// `max_failures_exceeded`. If not, it is retried indefinitely.
    pub dead_letter_on_max_failures: bool,
}

/// `[recovery]`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Recovery {
    /// How often the host polls for jobs whose lease has expired, to take them over. After an outage of the database, it first
    /// waits for one `[worker] lease_seconds`.
    pub every_seconds: u64,
}

impl Default for Recovery {
    fn default() -> Self {
        Self { every_seconds: 10 }
    }
}

/// `[reconciler]`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Reconciler {
    /// How often the host polls for jobs that are due for a check of the partner's server.
    pub every_seconds: u64,
    /// The delay before the first and the second check of the partner's server for a job with an unknown outcome. It
    /// doubles with each further check.
    pub first_wait_seconds: u64,
    /// The longest wait between two checks of a job with an unknown outcome.
    pub longest_wait_seconds: u64,
    /// How long one host may spend checking a job on the partner's server before another host can take over. It must be
    /// longer than it takes to download a whole file.
    pub lease_seconds: u64,
}

impl Default for Reconciler {
    fn default() -> Self {
        Self { every_seconds: 5, first_wait_seconds: 60, longest_wait_seconds: 3600, lease_seconds: 600 }
    }
}

/// `[watcher]`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Watcher {
    /// How often the watcher checks for expected files that have no job, and reports new and resolved problems.
    pub every_seconds: u32,
    /// How often the host runs the checks of `waybill doctor`, for notifications and the console's home page.
    pub checks_every_seconds: u32,
    /// Failures with the same cause are grouped into one notification. It is sent after this long without a new
    /// failure, or at the latest after four times this long. A `waybill doctor` finding is reported once it has lasted
    /// four times this long.
    pub quiet_seconds: u32,
    /// An unknown outcome is reported once it has lasted for this long, or has missed its deadline.
    pub unknown_seconds: u32,
    /// The URL of an external heartbeat monitor, which should alert you when requests stop. A host with the role
    /// `upkeep` sends it a GET request every `checks_every_seconds`, as long as Waybill can run jobs and send
    /// notifications.
    pub heartbeat_url: Option<String>,
}

impl Watcher {
    /// How long the database's disk counts as full after a refused statement. Many statements succeed on a full disk, so a
    /// success proves nothing.
    pub(crate) fn disk_full_for(&self) -> Duration {
        Duration::from_secs(10 * u64::from(self.checks_every_seconds))
    }
}

impl Default for Watcher {
    fn default() -> Self {
        Self {
            every_seconds: 5,
            checks_every_seconds: 30,
            quiet_seconds: 30,
            unknown_seconds: 1800,
            heartbeat_url: None,
        }
    }
}

/// `[sweeper]`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Sweeper {
    /// Workers are notified again about a queued job that none of them has examined for this long. With NATS, set it
    /// higher than the time needed to clear your longest backlog.
    pub threshold_seconds: u64,
    /// How often the host checks for overlooked queued jobs and starts automatic retries.
    pub every_seconds: u64,
}

impl Default for Sweeper {
    fn default() -> Self {
        Self { threshold_seconds: 1800, every_seconds: 60 }
    }
}

impl Default for Directories {
    fn default() -> Self {
        Self { partners: PathBuf::from("partners"), data: PathBuf::from("data"), compiled: None }
    }
}

impl Default for Worker {
    fn default() -> Self {
        Self {
            concurrency: 8,
            lease_seconds: 60,
            renew_seconds: 20,
            stop_poll_milliseconds: 1000,
            max_attempts: 5,
            first_backoff_seconds: 30,
            longest_backoff_seconds: 1800,
            shutdown_seconds: 60,
            session_idle_seconds: 60,
        }
    }
}

impl Default for Dispatcher {
    fn default() -> Self {
        Self {
            page: 10,
            poll_milliseconds: 500,
            lease_seconds: 60,
            claim_leases: true,
            owner: None,
            max_claims: 5,
            dead_letter_on_max_claims: true,
            max_failures: 5,
            dead_letter_on_max_failures: true,
        }
    }
}

impl Worker {
    pub const fn lease(&self) -> Duration {
        Duration::from_secs(self.lease_seconds)
    }
    pub const fn renew(&self) -> Duration {
        Duration::from_secs(self.renew_seconds)
    }
    pub const fn shutdown(&self) -> Duration {
        Duration::from_secs(self.shutdown_seconds)
    }
}

/// `[host]`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Host {
    /// The roles of this host. The role `api` needs `[http] listen`. `serve --roles` overrides this key.
    pub roles: Vec<HostRole>,
}

impl Default for Host {
    fn default() -> Self {
        Self { roles: HostRole::ALL.into() }
    }
}

/// `[broker]`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Broker {
    /// The addresses of NATS JetStream servers, separated by commas. Without them, workers are notified of jobs through
    /// the database. `WAYBILL_NATS_URL` overrides this key.
    pub nats_url: Option<String>,
    /// How many copies of the stream a NATS cluster keeps. It applies only when the stream is created.
    pub replicas: u8,
    /// The maximum size of the stream in bytes. Some NATS accounts require this limit. It applies only when the stream
    /// is created.
    pub max_bytes: Option<u32>,
    /// The file with a NATS user's JWT and seed, which usually ends in `.creds`, or with the seed alone.
    pub credentials_file: Option<PathBuf>,
    /// The PEM file with the CA certificates used to verify NATS, instead of the system's. Setting it turns TLS on.
    pub ca_file: Option<PathBuf>,
    /// The PEM file with this host's client certificate for NATS. Setting it turns TLS on.
    pub certificate_file: Option<PathBuf>,
    /// The PEM file with the private key of that certificate.
    pub key_file: Option<PathBuf>,
}

impl Broker {
    /// `None` if the database is the broker.
    pub fn nats(&self) -> Option<waybill_broker::NatsSettings> {
        let Self { nats_url, replicas, max_bytes, credentials_file, ca_file, certificate_file, key_file } =
            self.clone();
        Some(waybill_broker::NatsSettings {
            urls: nats_url?,
            credentials_file,
            ca_file,
            certificate_file,
            key_file,
            replicas,
            max_bytes,
        })
    }
}

impl Default for Broker {
    fn default() -> Self {
        Self {
            nats_url: None,
            replicas: 1,
            max_bytes: None,
            credentials_file: None,
            ca_file: None,
            certificate_file: None,
            key_file: None,
        }
    }
}

/// `[log]`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Log {
    /// What a host logs, in the syntax of `RUST_LOG`, such as `info,waybill::delivery=debug`. By default, libraries log
    /// only errors; `info,sqlx=warn` adds slow SQL statements. `--log` and `WAYBILL_LOG` override this key.
    pub filter: String,
}

impl Default for Log {
    fn default() -> Self {
        Self { filter: "info".to_owned() }
    }
}

/// `[retention]`
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Retention {
    /// How long `waybill purge` keeps the history of a settled delivery, such as `400 days`.
    pub history: Option<String>,
    /// How long `waybill purge` keeps the events of the event stream and of webhooks.
    pub events: Option<String>,
    /// How long `waybill purge` keeps idempotency keys. A request that is repeated later counts as new.
    pub idempotency_keys: Option<String>,
    /// The directory to which `waybill purge` writes history, as JSON Lines, before it removes it.
    pub export_directory: Option<PathBuf>,
}
