//! A database that may have lost commits.

pub mod accept_loss;
pub mod database_state;
