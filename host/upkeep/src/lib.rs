//! What keeps the installation going beside its workers.
//!
//! Each is a periodic duty: a noun, a file, and one `run_once` without input. Duties of one kind may run in any number of
//! processes: what two of them must not both do is decided by the database. They meet each other and the workers only there.

mod against_record;
mod conclude;
mod dispatcher;
mod duty;
mod inspection;
mod reconciler;
mod recovery;
mod registrar;
mod scheduler;
mod stream_keeper;
mod sweeper;
mod tasks;

pub use dispatcher::{Dispatcher, dispatcher_with_policy, relay_outbox_hints};
pub use duty::{keep, within};
pub use inspection::{Inspector, inspector_beside_workers};
pub use reconciler::{Looked, Reconciler, ReconcilerSettings, reconciler_until};
pub use recovery::{Recovered, Recovery, RecoverySettings};
pub use registrar::rivals::{Distance, distance};
pub use registrar::start::look_twice;
pub use registrar::{Registered, Registrar, RegistrarError, refusals, registrar_of_host, registration_problem};
pub use scheduler::Scheduler;
pub use stream_keeper::StreamKeeper;
pub use sweeper::{Sweeper, sweeper_for_broker};
pub use tasks::Duties;
pub use waybill_outbox::{DispatcherError, DispatcherSettings, Drained};
