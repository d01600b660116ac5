//! The periodic background tasks that a host runs alongside its worker, such as scheduling and crash recovery.
//!
//! Each task (a "duty" in the code) is a type with a `run_once` method that takes no input. Any number of hosts may run
//! the same task. Tasks and workers coordinate only through the database.

mod against_record;
mod clashing_runs;
mod dispatcher;
mod duty;
mod ground;
mod inspection;
mod mounts;
mod reconciler;
mod recovery;
mod registrar;
mod scheduler;
mod stream_keeper;
mod sweeper;

pub use clashing_runs::{clash_of, naming_of};
pub use dispatcher::{Dispatcher, relay_outbox_hints};
pub use duty::{Duties, run_periodically, with_grace_period};
pub use inspection::Inspector;
pub use mounts::{MountRecorder, RecordedMounts, open_mounted};
pub use reconciler::{LookResult, Reconciler, ReconcilerSettings};
pub use recovery::{Recovery, RecoverySettings, RecoverySummary};
pub use registrar::environment::database_facts;
pub use registrar::on_record::predict_conflicts;
pub use registrar::proposal::Proposal;
pub use registrar::rivals::{Distance, distance};
pub use registrar::{BundleChange, Registrar, RegistrarError, registration_problem};
pub use scheduler::Scheduler;
pub use stream_keeper::StreamKeeper;
pub use sweeper::Sweeper;
pub use waybill_outbox::{DispatcherError, DispatcherSettings, Drained};
