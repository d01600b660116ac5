//! Scheduled jobs, and the periods that they cover.

mod calendars;
mod clashes;
mod days_off;
mod overlaps;
mod period_changes;
pub mod periods;
mod run_now;
mod runs;
