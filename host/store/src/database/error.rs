//! Database errors, classified by what a writer needs to know: whether its write may have committed.

use std::error::Error;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use waybill_rules::job::status::UnknownName;

/// PostgreSQL cannot be asked for its free space, and a full disk fails only the statements that need a new page. So the
/// process remembers the latest such failure, whichever pool had it.
static DISK_FULL_AT: Mutex<Option<Instant>> = Mutex::new(None);

/// How long ago the database last refused a statement of this process because its disk was full.
pub fn since_disk_was_full() -> Option<Duration> {
    DISK_FULL_AT.lock().unwrap_or_else(PoisonError::into_inner).map(|at| at.elapsed())
}

/// Why a statement gave no usable result.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The statement never reached the database, so nothing was written.
    #[error(
        "{act}: the database could not be reached, so nothing was written; check that it is running and accepts \
         these credentials"
    )]
    NeverSent { act: &'static str, source: Box<dyn Error + Send + Sync> },
    /// The reply was lost. Only reading the row again can show whether the write committed.
    #[error(
        "{act}: the database's response was lost, so it is not known whether the change was saved; check before \
         you try again"
    )]
    MaybeCommitted { act: &'static str, source: Box<dyn Error + Send + Sync> },
    /// The database refused the statement, and wrote nothing.
    #[error("{act}: {} (SQLSTATE {})", refusal(.code.as_deref()), .code.as_deref().unwrap_or("unknown"))]
    Answered {
        act: &'static str,
        code: Option<String>,
        /// The constraint that refused it, where one did.
        constraint: Option<String>,
        source: Box<dyn Error + Send + Sync>,
    },
    /// A row contains a value that this version does not know. Nothing was written.
    #[error("{act}: a stored value cannot be read; a newer version of the host may have written it")]
    Unreadable { act: &'static str, source: Box<dyn Error + Send + Sync> },
}

fn refusal(code: Option<&str>) -> &'static str {
    if code == Some(sqlstate::QUERY_CANCELED) {
        "the query ran out of time or was canceled; check the database's load and locks, and try again"
    } else {
        "the database refused the statement"
    }
}

impl StoreError {
    /// Classifies the error of a statement that was given to a connection. For a failure to get the connection, use
    /// [`StoreError::never_sent`] instead, because sqlx reports both as the same I/O error.
    pub(crate) fn sort(act: &'static str, error: sqlx::Error) -> Self {
        use sqlx::Error as E;
        if matches!(&error, E::Database(answer) if answer.code().as_deref() == Some(sqlstate::DISK_FULL)) {
            *DISK_FULL_AT.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
        }
        match error {
            E::PoolTimedOut
            | E::PoolClosed
            | E::Configuration(_)
            | E::InvalidArgument(_)
            | E::Encode(_)
            | E::Tls(_)
            | E::TypeNotFound { .. }
            | E::BeginFailed
            | E::InvalidSavePointStatement => Self::NeverSent { act, source: error.into() },
            E::Database(ref answer) if answer.code().is_some_and(|code| !ends_the_connection(&code)) => {
                Self::Answered {
                    act,
                    code: answer.code().map(Into::into),
                    constraint: answer.constraint().map(str::to_owned),
                    source: error.into(),
                }
            }
            // Every other error may have come after the statement reached the database: a lost connection, a shutdown,
            // an unreadable reply. Kinds that sqlx adds later belong here too, which is the cautious choice.
            _ => Self::MaybeCommitted { act, source: error.into() },
        }
    }

    pub(crate) fn never_sent(act: &'static str, error: sqlx::Error) -> Self {
        Self::NeverSent { act, source: error.into() }
    }

    pub(crate) fn unreadable(act: &'static str, error: impl Error + Send + Sync + 'static) -> Self {
        Self::Unreadable { act, source: Box::new(error) }
    }

    /// The SQLSTATE with which the database refused the statement.
    pub fn code(&self) -> Option<&str> {
        match self {
            Self::Answered { code, .. } => code.as_deref(),
            Self::NeverSent { .. } | Self::MaybeCommitted { .. } | Self::Unreadable { .. } => None,
        }
    }

    /// The constraint that refused the statement.
    pub fn constraint(&self) -> Option<&str> {
        match self {
            Self::Answered { constraint, .. } => constraint.as_deref(),
            Self::NeverSent { .. } | Self::MaybeCommitted { .. } | Self::Unreadable { .. } => None,
        }
    }
}

/// True for the codes that leave open whether a commit took effect: class 08 (connection exceptions), 57P (operator
/// intervention: shutdown, crash, dropped database) and 40003 (completion unknown).
fn ends_the_connection(code: &str) -> bool {
    code.starts_with("08") || code.starts_with("57P") || code == "40003"
}

/// Parses a stored code, such as a status. The error names a code that this version does not know.
pub(crate) fn stored<T: std::str::FromStr<Err = UnknownName>>(act: &'static str, text: &str) -> Result<T, StoreError> {
    text.parse().map_err(|error| StoreError::unreadable(act, error))
}

/// SQLSTATEs that the store decides on. Class WB is raised by the schema's own triggers.
pub(crate) mod sqlstate {
    pub const UNIQUE_VIOLATION: &str = "23505";
    pub const FOREIGN_KEY_VIOLATION: &str = "23503";
    pub const DISK_FULL: &str = "53100";
    pub const LOCK_NOT_AVAILABLE: &str = "55P03";
    pub const QUERY_CANCELED: &str = "57014";
    pub const DEADLOCK_DETECTED: &str = "40P01";
    pub const FINAL_NAME_HELD: &str = "WB006";
    pub const RETIRED: &str = "WB020";
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_line_may_have_committed_and_a_full_pool_never_sent() {
        let lost = sqlx::Error::Io(std::io::ErrorKind::ConnectionReset.into());
        assert!(matches!(StoreError::sort("claim", lost), StoreError::MaybeCommitted { .. }));
        assert!(matches!(StoreError::sort("claim", sqlx::Error::PoolTimedOut), StoreError::NeverSent { .. }));
        assert!(matches!(StoreError::sort("claim", sqlx::Error::WorkerCrashed), StoreError::MaybeCommitted { .. }));
    }

    #[test]
    fn a_shutdown_in_the_answer_is_no_answer() {
        for code in ["57P01", "57P02", "57P03", "08006", "08P01", "40003"] {
            assert!(ends_the_connection(code), "{code}");
        }
        for code in ["23505", "57014", "40001", "40P01", "55P03", "WB001"] {
            assert!(!ends_the_connection(code), "{code}");
        }
    }
}
