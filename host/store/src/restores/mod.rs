//! A database that may have lost commits.
//!
//! The hold is enforced by triggers (`hold_job` in `schema.sql`). To every statement of this crate, a held job looks like a
//! row that does not meet its conditions: the write is refused, and `Found::history_known` is false.

pub mod accept_loss;
pub mod close_held;
pub mod database_state;
pub mod declare_restore;
pub mod hold;
pub mod witness;
