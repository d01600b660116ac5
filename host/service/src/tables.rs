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
    /// PostgreSQL URL. Its user is replaced by each login. `WAYBILL_DATABASE_URL` overrides it.
    pub url: Option<String>,
}

/// `[directories]`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Directories {
    /// The bundles, one subdirectory per partner. `WAYBILL_PARTNERS` overrides it.
    pub partners: PathBuf,
    /// Spool, compiled plugins, witness, private database. `WAYBILL_DATA` overrides it.
    pub data: PathBuf,
    /// Compiled plugins, if not below `data`. `WAYBILL_PLUGIN_CACHE` overrides it. With `--embedded`, the default is
    /// the cache of `waybill plugin test`, so that nothing is compiled twice.
    pub compiled: Option<PathBuf>,
}

/// `[plugins]`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Plugins {
    /// How often the partners directory is checked. A change takes effect after two checks with the same result, also
    /// at the start.
    pub every_seconds: u64,
    /// `[plugins.limits]`: the most that a manifest may ask for in its `[limits]`.
    #[serde(with = "MostLimits")]
    pub limits: Limits,
}

impl Default for Plugins {
    fn default() -> Self {
        Self { every_seconds: 2, limits: Limits::most() }
    }
}

/// How `[plugins.limits]` is read: by the keys of a manifest's table, and with other defaults.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(remote = "Limits", deny_unknown_fields, default = "Limits::most")]
struct MostLimits {
    /// The most that a bundle can ask for in `[limits]` of its `partner.toml`: time for one build, in seconds.
    build_seconds: u32,
    /// One call of `final-name`, `baseline` or `observe`, in seconds.
    call_seconds: u32,
    /// One `deliver`, in seconds.
    deliver_seconds: u32,
    /// Memory of one call, in MiB.
    memory_mib: u32,
    /// One built file, in MiB.
    output_mib: u32,
    /// The largest file that is read back, in MiB.
    read_back_mib: u32,
}

/// `[worker]`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Worker {
    /// Attempts in parallel on this host. Where it serves several, one tenant, partner or destination gets at most
    /// three quarters of them.
    pub concurrency: usize,
    /// How long a lease lasts after a renewal. Its expiry only makes a takeover possible.
    pub lease_seconds: u64,
    /// How often the lease is renewed; at most half of `lease_seconds`.
    pub renew_seconds: u64,
    /// How often stop requests are checked. A stop recorded before delivery is authorized always wins.
    pub stop_poll_milliseconds: u64,
    /// Attempts before a job fails.
    pub max_attempts: i32,
    /// Delay before a returned job is tried again; doubles with each attempt.
    pub first_backoff_seconds: u64,
    /// The longest such delay.
    pub longest_backoff_seconds: u64,
    /// How long a shutdown waits for work in progress.
    pub shutdown_seconds: u64,
    /// How long an idle connection to a partner stays open. A busy one gets no further job after ten times as long.
    pub session_idle_seconds: u64,
}

/// `[dispatcher]`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Dispatcher {
    /// Outbox rows claimed together.
    pub page: u32,
    /// How often the outbox is checked without a hint.
    pub poll_milliseconds: u64,
    /// How long such a claim lasts.
    pub lease_seconds: u64,
    /// Claim entries before they are emitted. Without this, only one host may have the role `upkeep`.
    pub claim_leases: bool,
    /// The name on its claims; by default the machine, the process and a random number.
    pub owner: Option<String>,
    /// Claims of an entry that may end without any answer, as when a dispatcher dies.
    pub max_claims: u16,
    /// After those, it becomes a dead letter, `max_claims_exceeded`. Otherwise it is claimed for ever.
    pub dead_letter_on_max_claims: bool,
    /// Failed publishes of a wake-up. A broker that is away does not count.
    pub max_failures: u16,
    /// After those, it becomes a dead letter, `max_failures_exceeded`. Otherwise it is tried for ever.
    pub dead_letter_on_max_failures: bool,
}

/// `[recovery]`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Recovery {
    /// How often expired leases are looked for. After the database was away, nothing is taken over for one `[worker]
    /// lease_seconds`.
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
    /// How often it looks for outcomes that are due for a check.
    pub every_seconds: u64,
    /// Delay before the first check of an unknown outcome, and after it; doubles with each further check.
    pub first_wait_seconds: u64,
    /// The longest such delay.
    pub longest_wait_seconds: u64,
    /// How long one reconciler has a check to itself; must be longer than it takes to read a whole file back.
    pub lease_seconds: u64,
}

impl Default for Reconciler {
    fn default() -> Self {
        Self { every_seconds: 5, first_wait_seconds: 60, longest_wait_seconds: 3600, lease_seconds: 600 }
    }
}

/// `[sweeper]`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Sweeper {
    /// A queued job is woken again if no worker has looked at it for this long. With NATS, keep it above the longest
    /// backlog.
    pub threshold_seconds: u64,
    /// How often the sweeper runs, which also carries out standing orders.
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
    /// What this process does; `serve --roles` overrides it. `api` needs `[http] listen`.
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
    /// Use NATS JetStream at these addresses, separated by commas, in place of the database. `WAYBILL_NATS_URL` overrides it.
    pub nats_url: Option<String>,
    /// Copies of the stream in a cluster, when it is created.
    pub replicas: u8,
}

impl Default for Broker {
    fn default() -> Self {
        Self { nats_url: None, replicas: 1 }
    }
}

/// `[retention]`
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Retention {
    /// How long `waybill purge` leaves the history of a settled delivery, such as `400 days`.
    pub history: Option<String>,
    /// How long it leaves the events of the stream and of webhooks.
    pub events: Option<String>,
    /// How long it leaves idempotency keys. A request that is repeated later counts as new.
    pub idempotency_keys: Option<String>,
    /// History is written here, as JSON Lines, before it is removed.
    pub export_directory: Option<PathBuf>,
}
