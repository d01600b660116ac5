//! Coordinates logins to partners' servers through the database, so that all hosts together try a wrong password only
//! once.
//!
//! A "turn" is the lock that lets one host at a time log in to an account.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_remote::{Account, ConnectError, LoginLimiter, LoginTurn, LoginTurns, SecretRef};
use waybill_store::{self as store, LoginAdmission, Pool};

/// The longest wait for the login lock. It exceeds the time that one step of another host's login can take.
const TURN_WITHIN: Duration = Duration::from_secs(45);

/// Returns a limiter whose logins share the login lock with all other hosts.
pub(crate) fn across_hosts(pool: &Pool) -> LoginLimiter {
    LoginLimiter::across_hosts(Arc::new(StoredTurns(pool.clone())))
}

struct StoredTurns(Pool);

/// Holds `None` if the database could not be reached.
struct StoredTurn(Option<store::LoginTurn>);

/// [`ConnectError::Credential`] as the database keeps it.
#[derive(Serialize, Deserialize)]
struct Refusal {
    server: String,
    user: String,
    secret: SecretRef,
    accepts: String,
}

impl LoginTurns for StoredTurns {
    fn take<'a>(
        &'a self,
        destination: Uuid,
        account: &'a Account,
    ) -> BoxFuture<'a, Result<Box<dyn LoginTurn>, ConnectError>> {
        Box::pin(async move {
            let server = account.facts().server.clone();
            let credentials = account.facts().login.as_ref().map_or_default(|login| login.credentials.clone());
            let turn = match store::LoginTurn::wait(&self.0, destination, credentials, TURN_WITHIN).await {
                Ok(LoginAdmission::Admitted(turn)) => Some(turn),
                Ok(LoginAdmission::Refused(refusal)) => return Err(refused(server, refusal)),
                Ok(LoginAdmission::TimedOut) => {
                    let why = format!("other logins to this account took more than {} s", TURN_WITHIN.as_secs());
                    return Err(ConnectError::Unreachable { server, why });
                }
                // A running delivery must still be able to observe its file while the database is down.
                Err(error) => {
                    tracing::warn!(%destination, %error, "could not coordinate with the other hosts, so this host \
                         may log in to the partner at the same time as another");
                    None
                }
            };
            Ok(Box::new(StoredTurn(turn)) as Box<dyn LoginTurn>)
        })
    }
}

impl LoginTurn for StoredTurn {
    fn end(self: Box<Self>, failure: Option<ConnectError>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let Some(turn) = self.0 else { return };
            let refusal = match failure {
                Some(ConnectError::Credential { server, user, secret, accepts }) => {
                    serde_json::to_value(Refusal { server, user, secret, accepts }).ok()
                }
                Some(ConnectError::SecretMissing { .. }) => return turn.end_without_credential().await,
                Some(_) | None => None,
            };
            turn.end(refusal).await;
        })
    }
}

/// Rebuilds the error of an earlier login that the server refused. It is returned in place of trying the same
/// credential again.
fn refused(server: String, refusal: serde_json::Value) -> ConnectError {
    match serde_json::from_value(refusal) {
        Ok(Refusal { server, user, secret, accepts }) => ConnectError::Credential { server, user, secret, accepts },
        Err(error) => ConnectError::Protocol {
            server,
            why: format!("it refused an earlier login, whose record cannot be read ({error}); check the account"),
        },
    }
}
