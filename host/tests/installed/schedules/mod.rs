//! Scheduled jobs, and the periods that they cover.

mod calendars;
mod clashes;
mod period_changes;
pub mod periods;
mod run_now;
mod runs;
