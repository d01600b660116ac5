//! Handles a database that may have lost commits in a restore or failover.
//!
//! Triggers enforce the hold (`guard_job_in_recovery_mode` in `sql/history/recovery_mode.sql`). To every statement of this crate, a held job is a row that
//! does not meet its conditions: the write is refused, and `JobSnapshot::history_known` is false.

pub mod accept_loss;
pub mod close_held;
pub mod database_state;
pub mod declare_restore;
pub mod finding;
pub mod handover;
pub mod hold;
pub mod journal;
pub mod journal_entries;
pub mod recover;
pub mod witness;
