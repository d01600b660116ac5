//! Purges data that is no longer needed. This runs as the schema's owner, because no database role of a host may do any
//! of it.
//!
//! Whatever prevents a second delivery is kept: the rows of `export_jobs`, `deliveries`, `final_names` and
//! `final_name_uses`. The witness, by which a host detects a restore, checks only a job's row, so a purge never looks
//! like a restore.

mod expired;
mod history;
mod owner;
mod rows;

pub use expired::{Expiring, purge_expired};
pub use history::{HistoryBatch, HistoryCursor, purge_history, purged_at};
pub use owner::OwnerSession;
pub use rows::{PurgedRows, expiring_ledgers, purge_rows};
