//! Scheduled jobs, and the periods that they cover.

mod period_changes;
pub mod periods;
mod runs;
