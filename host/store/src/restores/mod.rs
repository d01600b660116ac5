//! Handles a database that may have lost commits in a restore or failover.
//!
//! Such a database is in recovery mode, which names in this module call the "hold". Triggers enforce it
//! (`guard_job_in_recovery_mode` in `sql/history/recovery_mode.sql`). To every statement of this crate, a job in
//! recovery mode looks like a row that does not meet the statement's conditions: the write is refused, and
//! `JobSnapshot::history_known` is false.

pub mod accept_loss;
pub mod close_held;
pub mod database_state;
pub mod declare_restore;
pub mod finding;
pub mod handover;
pub mod journal;
pub mod journal_entries;
pub mod recover;
pub mod recovery_mode;
pub mod witness;
