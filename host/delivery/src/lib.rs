//! The worker, which receives job notifications ("wake-ups" in the code) and runs delivery attempts.
//!
//! A notification is only a hint, so the worker first reads the job from the database. It checks the destination's
//! rules, claims the job ("cutoff 1"), and runs the steps of `waybill_attempt` while renewing the lease and watching
//! for stop requests. This crate records the attempt in the database. It does not know how a file is built or sent.

mod admission;
mod fair_share;
mod fence;
mod health;
mod host_choice;
mod lease_keeper;
mod limited_sessions;
mod measure;
mod polls;
mod probe;
mod record;
mod retry;
mod retry_settings;
mod slots;
mod stop_watcher;
mod worker;

pub use lease_keeper::{LeaseHandle, LeaseKeeper, Renewal, RenewalQuery};
pub use measure::register_metrics;
pub use retry_settings::RetrySettings;
pub use stop_watcher::{StopRequestQuery, StopWatcher, WatchGuard};
pub use worker::{Worker, WorkerParts, policy_input};
