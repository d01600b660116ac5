//! What a host shows of itself: metrics, traces, and its own clock. Nothing is decided by any of it.

pub mod log;
pub mod metric;
pub mod trace;

/// This machine's time, for a webhook's signature and to compare it with the database's.
#[expect(clippy::disallowed_methods, reason = "it is only shown")]
pub fn wall_clock() -> time::OffsetDateTime {
    time::OffsetDateTime::now_utc()
}
