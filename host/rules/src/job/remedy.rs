//! What must happen before another attempt can succeed, after a failure that the job itself did not cause.

/// The remedy for a failure of the host or its environment. An error in the job, its query, its data or its plugin has
/// none, because it would repeat every time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Remedy {
    /// Another attempt is enough, and the destination is not affected. Examples are a full spool and a query that the
    /// database aborted.
    AnotherAttempt,
    /// The tenant's database must become reachable again. Until then, every job of the destination would fail in the
    /// same way.
    Reachable,
    /// A person must fix something first.
    Person,
}
