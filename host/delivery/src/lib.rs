//! The worker: from a wake-up to the end of an attempt.
//!
//! A wake-up is a hint; everything starts from the row. Policy is evaluated, the job is claimed (cutoff 1), the wake-up
//! is settled, and the attempt's sequence runs with a lease keeper and a stop watcher beside it. This module implements
//! what the sequence must have recorded with the store; it does not know how a file is built or sent.

mod admission;
mod fair_share;
mod fence;
mod lease_keeper;
mod measure;
mod pause;
mod polls;
mod reach;
mod record;
mod retry;
mod scheduled;
mod slots;
mod stop_watcher;
mod worker;

pub use lease_keeper::{LeaseHandle, LeaseKeeper, Renewal, RenewalQuery};
pub use measure::register_metrics;
pub use record::RetrySettings;
pub use stop_watcher::{StopRequestQuery, StopWatcher, WatchGuard};
pub use worker::{Worker, WorkerParts, policy_input};
