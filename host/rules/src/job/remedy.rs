//! What must happen before another attempt can succeed, after a fault that is not the job's own.

/// The remedy for a fault of the host or of its surroundings. A fault of the job, its query, its data or its plugin has
/// none, because it repeats every time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Remedy {
    /// Another attempt is enough, and the destination is not affected. Examples are a full spool and a query that the
    /// database aborted.
    AnotherAttempt,
    /// The tenant's database must be reached again. Until then every job of the destination would fail so.
    Reachable,
    /// A person must mend something first.
    Person,
}
