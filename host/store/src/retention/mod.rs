//! Removes what is no longer needed, under the owner's role. No login of a host can do any of it.
//!
//! What guards against a second delivery stays: the jobs' rows, `deliveries`, `final_names` and their uses. The witness
//! asks only for a job's row, so a purge never looks like a restore.

mod expired;
mod history;
mod owner;
mod rows;

pub use expired::{Expiring, purge_expired};
pub use history::{HistoryBatch, HistoryCursor, purge_history, purged_at};
pub use owner::OwnerSession;
pub use rows::{PurgedRows, expiring_records, purge_rows};
