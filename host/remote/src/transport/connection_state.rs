//! Whether a connection is still up, and if not, what ended it.
//!
//! The SFTP library reports every end of a connection as a dropped request. Only the SSH listener, the normaliser and
//! the timers know the cause. They store it here, and errors quote the first one. Directories and object stores have no
//! lasting connection, but end their sessions in the same way.

use std::sync::OnceLock;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use crate::error::RemoteError;

/// How long an error waits for the SSH layer, which runs in another task, to report the cause.
const CAUSE_WITHIN: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(crate) struct ConnectionState {
    cause: OnceLock<String>,
    down: CancellationToken,
}

impl ConnectionState {
    /// Ends the connection for good. Only the first cause is kept.
    pub(crate) fn fail(&self, cause: impl Into<String>) {
        self.cause.get_or_init(|| cause.into());
        self.down.cancel();
    }

    /// Ends the connection because the effect of a request is unknown, and returns that request's error.
    pub(crate) fn fail_unknown(&self, why: String) -> RemoteError {
        self.fail(why.clone());
        RemoteError::Unknown { why }
    }

    pub(crate) fn is_up(&self) -> bool {
        !self.down.is_cancelled()
    }

    /// Fires when the connection has ended, or must end.
    pub(crate) fn down(&self) -> &CancellationToken {
        &self.down
    }

    pub(crate) fn cause(&self) -> &str {
        self.cause.get().map_or("the connection is closed", String::as_str)
    }

    /// The cause of a loss that the caller has just noticed: the SSH layer's if it arrives in time, or else `noticed`.
    pub(crate) async fn cause_or(&self, noticed: &str) -> String {
        if tokio::time::timeout(CAUSE_WITHIN, self.down.cancelled()).await.is_err() {
            self.fail(noticed);
        }
        self.cause().to_owned()
    }
}
