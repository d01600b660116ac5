//! Turns to log in. All hosts together make one login at a time to an account, and none after a refusal.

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

/// The right to try one login. It is renewed while this lives, and given back when this is dropped.
pub struct LoginTurn {
    ticket: Ticket,
    renewals: Option<AbortOnDropHandle<()>>,
}

/// What waiting for a turn ended with.
pub enum LoginAdmission {
    Admitted(LoginTurn),
    /// The server has refused this login, and nobody has resumed a destination that has it. This holds the document
    /// that [`LoginTurn::end`] was given.
    Refused(serde_json::Value),
    /// Other logins took all the time.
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
    /// Waits for the turn. `credentials` is equal for logins that present the same secret, and does not contain that secret.
    pub async fn wait(
        pool: &Pool,
        destination: Uuid,
        credentials: String,
        within: Duration,
    ) -> Result<LoginAdmission, StoreError> {
        let (ticket, began) =
            (Ticket { pool: pool.clone(), destination, holder: Uuid::new_v4(), credentials }, Instant::now());
        loop {
            // It exists before the statement, so that a caller who stops waiting leaves no turn behind.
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

    /// Gives the turn back. After a `refusal`, others get that document in place of a turn.
    pub async fn end(mut self, refusal: Option<serde_json::Value>) {
        self.renewals = None;
        self.ticket.clone().give_back(refusal, false).await;
    }

    /// Gives the turn back because the credential cannot be read. Destinations that wait for it are resumed together.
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
