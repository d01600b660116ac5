//! What can be done with a tenant's jobs. Each file asks the store for one transition, and says what came of it.

mod adopt;
mod cancel;
mod correct;
mod create;
mod decision;
mod edit;
mod held;
mod look;
mod naming;
mod read;
mod receipt;
mod reconcile;
mod replace;
mod run_now;
pub mod search;
mod unsent;
mod upload;
mod waiting;

pub use adopt::{AdoptedFile, adopt};
pub use cancel::{CancelAnswer, CancelRequest, CanceledDelivery, cancel, cancel_one_of_many};
pub use correct::{correct, correction_consequence};
pub use create::{CreateRequest, check_key, create};
pub use decision::{DecisionRequest, PendingDecision, prepare_decision};
pub use edit::{EditRequest, StartTime, edit};
pub use held::{NamesFound, look_for_held, require_released};
pub use look::request_look;
pub use naming::{Named, named, resolve};
pub use read::{JobList, JobQuery, JobSummary, find, list, list_by_id, record, show};
pub use receipt::receipt;
pub use reconcile::{reconcile, reconciliation_consequence};
pub use replace::{ReplaceRequest, Replacement, replace};
pub use run_now::{RunNowAnswer, RunNowRequest, run_now};
pub use unsent::{BulkReplacement, BulkRequest, replace_unsent};
pub use upload::create_with_file;
pub use waiting::{Wait, wait_of};
