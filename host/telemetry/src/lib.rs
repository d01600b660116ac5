//! Logs, metrics and traces for a host, and the wall clock used for display. Delivery decisions never depend on them.

pub mod log;
pub mod masking;
pub mod metric;
pub mod trace;
mod variables;

/// This machine's time, for a webhook's signature and to compare it with the database's.
#[expect(clippy::disallowed_methods, reason = "it is only shown")]
pub fn wall_clock() -> time::OffsetDateTime {
    time::OffsetDateTime::now_utc()
}
