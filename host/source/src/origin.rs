//! Which database a result comes from, and how recent its data is.

use time::OffsetDateTime;
use waybill_rules::period_wait::OpenWriters;

/// Facts about a source database. They are read before the snapshot is taken, so the snapshot is at least as recent as they
/// say.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Origin {
    /// Names the database for people. It is stored and compared, so its form never changes.
    pub identity: String,
    /// The server's own clock.
    pub now: OffsetDateTime,
    /// For a replica that is known to lag: the time up to which it has the changes of its primary.
    pub replayed_until: Option<OffsetDateTime>,
    /// If replication has stopped on a server that may no longer need it: sentences with the cause and the remedy.
    pub stalled: Option<String>,
    /// They are read only for a destination that has a query with `:period_start`.
    pub open_writers: OpenWriters,
    /// Warnings that rows may appear after the build that should have had them, each with its remedy.
    pub late_rows: Vec<String>,
    /// Other warnings, each with its remedy.
    pub doubts: Vec<String>,
    /// The type of each column, as far as it decides how a value is spelt. These are stored too.
    pub spellings: Vec<String>,
    /// The number after a `LIMIT` of the query that may cut its result short.
    pub limit: Option<u64>,
}

impl Origin {
    /// A database that has every change.
    pub fn current(identity: String, now: OffsetDateTime) -> Self {
        Self {
            identity,
            now,
            replayed_until: None,
            stalled: None,
            open_writers: OpenWriters::default(),
            late_rows: Vec::new(),
            doubts: Vec::new(),
            spellings: Vec::new(),
            limit: None,
        }
    }

    pub fn complete_until(&self) -> OffsetDateTime {
        self.replayed_until.unwrap_or(self.now)
    }
}

/// Reads microseconds since 1970. A time that a server does not know counts as 1970, which promises nothing.
pub(crate) fn time_of(microseconds: &str) -> OffsetDateTime {
    OffsetDateTime::UNIX_EPOCH.saturating_add(time::Duration::microseconds(microseconds.parse().unwrap_or(0)))
}
