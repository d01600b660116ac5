//! A database that may have lost commits.

pub mod accept_loss;
pub mod close_held;
pub mod database_state;
pub mod declare_restore;
pub mod held_jobs;
pub mod witness;
