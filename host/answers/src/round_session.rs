//! The session on the partner's server that a round (one poll for answers) uses. It counts against the server's limit
//! of sessions, like the session of a job.

use std::time::Duration;

use tokio::time::Instant;
use waybill_remote::{ConnectError, Session, SessionCache};
use waybill_store::{self as store, SessionSlot};

use crate::error::RoundError;
use crate::visit::Visit;

/// After this time, a round gives up its session and leaves the remaining answers to the next round.
pub(crate) const LONGEST_ROUND: Duration = Duration::from_secs(10);
/// How long a round waits for a free session.
const SESSION_WITHIN: Duration = Duration::from_mins(1);

pub(crate) struct RoundSession {
    pub session: Session,
    slot: SessionSlot,
}

impl RoundSession {
    pub async fn open(visit: &Visit<'_>, sessions: &SessionCache) -> Result<Self, RoundError> {
        let (destination, account) = (visit.round.destination, visit.served.destination.account());
        let slot =
            SessionSlot::wait(visit.pool, destination, SESSION_WITHIN).await?.ok_or(RoundError::NoFreeSession)?;
        let login =
            store::RefusedLogin { destination, attempt: None, began: Instant::now(), idle: sessions.idle_time() };
        let session = match sessions.checkout(destination, &account).await {
            Ok(session) => session,
            Err(error) => {
                // Some servers reject a login because too many sessions are open, although the credential is valid.
                let hit_session_limit = matches!(error, ConnectError::Credential { .. })
                    && store::detect_session_limit(visit.pool, &login).await?;
                // Stop logging in until a person has fixed the problem, because further attempts could get the
                // account locked.
                if error.needs_attention() && !hit_session_limit {
                    store::mark_attention(visit.pool, destination, &error.to_string()).await?;
                }
                return Err(error.into());
            }
        };
        Ok(Self { session, slot })
    }

    pub async fn release(self, visit: &Visit<'_>, sessions: &SessionCache) {
        if self.slot.is_limited() {
            self.session.close().await;
        } else {
            sessions.put_back(visit.round.destination, self.session).await;
        }
    }
}
