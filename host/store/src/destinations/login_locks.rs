//! The login lock, which keeps Waybill from locking an account at the partner. All hosts together try one login at a
//! time for each account, and none with a credential that the server has refused.

use std::time::Duration;

use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;
use crate::database::storable;

/// Others wait this long for a host that died during its login.
const LEASE: Duration = Duration::from_secs(6);
const ASK_AGAIN: Duration = Duration::from_millis(100);

/// The login lock, which permits one login. It is renewed while this value lives, and released when it is dropped.
pub struct LoginTurn {
    ticket: Ticket,
    renewals: Option<AbortOnDropHandle<()>>,
}

/// The result of waiting for the login lock.
pub enum LoginAdmission {
    Admitted(LoginTurn),
    /// The server has refused this credential, and nobody has since resumed a destination that uses it. The value is
    /// the refusal that was passed to [`LoginTurn::end`].
    Refused(serde_json::Value),
    /// Other logins held the lock for the whole wait.
    TimedOut,
}

#[derive(Clone)]
struct Ticket {
    pool: Pool,
    destination: Uuid,
    holder: Uuid,
    credentials: String,
}

struct TurnAnswer {
    admitted: bool,
    refused: Option<serde_json::Value>,
}

impl LoginTurn {
    /// Waits for the lock. `credentials` identifies the credential: it is equal for logins that use the same one, and
    /// contains no secret.
    pub async fn wait(
        pool: &Pool,
        destination: Uuid,
        credentials: String,
        within: Duration,
    ) -> Result<LoginAdmission, StoreError> {
        let (ticket, began) =
            (Ticket { pool: pool.clone(), destination, holder: Uuid::new_v4(), credentials }, Instant::now());
        loop {
            // The guard is created before the statement is sent, so that the lock is released even if this future is
            // dropped.
            let renewals = Some(AbortOnDropHandle::new(tokio::spawn(ticket.clone().keep())));
            let mut turn = Self { ticket: ticket.clone(), renewals };
            let answer = ticket.take().await?;
            if !answer.admitted {
                turn.renewals = None;
            }
            match answer {
                TurnAnswer { refused: Some(refusal), .. } => return Ok(LoginAdmission::Refused(refusal)),
                TurnAnswer { admitted: true, .. } => return Ok(LoginAdmission::Admitted(turn)),
                TurnAnswer { .. } if began.elapsed() >= within => return Ok(LoginAdmission::TimedOut),
                TurnAnswer { .. } => tokio::time::sleep(ASK_AGAIN).await,
            }
        }
    }

    /// Releases the lock. If there is a `refusal`, later callers get it instead of the lock.
    pub async fn end(mut self, refusal: Option<serde_json::Value>) {
        self.renewals = None;
        self.ticket.clone().give_back(refusal, false).await;
    }

    /// Releases the lock because the credential cannot be read. All destinations stopped by it are later resumed
    /// together.
    pub async fn end_without_credential(mut self) {
        self.renewals = None;
        self.ticket.clone().give_back(None, true).await;
    }
}

impl Drop for LoginTurn {
    fn drop(&mut self) {
        if self.renewals.take().is_some() {
            self.ticket.pool.writes().spawn(self.ticket.clone().give_back(None, false));
        }
    }
}

impl Ticket {
    async fn take(&self) -> Result<TurnAnswer, StoreError> {
        let query = sqlx::query_as!(
            TurnAnswer,
            r#"-- store::acquire_login_lock
               SELECT admitted AS "admitted!", refused
               FROM acquire_login_lock($1, $2, sha256(convert_to($3, 'UTF8')), $4)"#,
            self.destination,
            self.holder,
            self.credentials,
            LEASE.as_secs_f64()
        );
        run!(self.pool, "acquire_login_lock", query.fetch_one)
    }

    async fn keep(self) {
        loop {
            tokio::time::sleep(LEASE / 4).await;
            if let Err(error) = self.take().await {
                tracing::warn!(destination = %self.destination, %error, "the lock on logins to the server was not renewed");
            }
        }
    }

    async fn give_back(self, refusal: Option<serde_json::Value>, is_unreadable: bool) {
        let query = sqlx::query!(
            "-- store::release_login_lock
             SELECT FROM release_login_lock($1, $2, sha256(convert_to($3, 'UTF8')), $4, $5)",
            self.destination,
            self.holder,
            self.credentials,
            refusal.map(storable::document),
            is_unreadable
        );
        if let Err(error) = async { run!(self.pool, "release_login_lock", query.execute) }.await {
            tracing::warn!(destination = %self.destination, %error, "the lock on logins to the server was not released, and will expire");
        }
    }
}
