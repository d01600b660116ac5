//! What keeps the installation going beside its workers.
//!
//! Each is a periodic duty: a noun, a file, and one `run_once` without input. Duties of one kind may run in any number of
//! processes: what two of them must not both do is decided by the database. They meet each other and the workers only there.

mod against_record;
mod dispatcher;
mod duty;
mod ground;
mod inspection;
mod reconciler;
mod recovery;
mod registrar;
mod scheduler;
mod stream_keeper;
mod sweeper;

pub use dispatcher::{Dispatcher, relay_outbox_hints};
pub use duty::{Duties, run_periodically, with_grace_period};
pub use inspection::Inspector;
pub use reconciler::{LookResult, Reconciler, ReconcilerSettings};
pub use recovery::{Recovery, RecoverySettings, RecoverySummary};
pub use registrar::rivals::{Distance, distance};
pub use registrar::{BundleChange, Registrar, RegistrarError, registration_problem};
pub use scheduler::Scheduler;
pub use stream_keeper::StreamKeeper;
pub use sweeper::Sweeper;
pub use waybill_outbox::{DispatcherError, DispatcherSettings, Drained};
