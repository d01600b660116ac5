//! Sends the commands of a session, one at a time, and classifies their replies.
//!
//! A reply that guarantees that nothing was done is [`RemoteError::Refused`]. Silence, and every reply that does not fit
//! its command, is [`RemoteError::Unknown`] and ends the session, because later replies could be taken for the wrong
//! command.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use waybill_rules::stored_text::ANSWERED;

use super::account::FtpsAccount;
use super::login::{Connection, log_in};
use super::reply::Reply;
use crate::error::{Refusal, RemoteError};
use crate::transport::connection_state::ConnectionState;
use crate::transport::limits::SessionLimits;

/// The codes with which servers confirm a change.
pub(super) const DONE: &[u16] = &[200, 250];

pub(super) struct Client {
    pub account: FtpsAccount,
    pub connection: Connection,
    pub timer: Timer,
    /// The server has refused EPSV, so PASV is used.
    pub lacks_epsv: bool,
}

/// Bounds each step of a session.
pub(super) struct Timer {
    pub limits: SessionLimits,
    pub state: Arc<ConnectionState>,
}

impl Timer {
    /// Runs a step until its time is up or the session ends. The inner error is the step's own.
    pub(super) async fn run<T>(
        &self,
        what: &str,
        limit: Duration,
        step: impl Future<Output = T>,
    ) -> Result<T, RemoteError> {
        match self.state.down().run_until_cancelled(tokio::time::timeout(limit, step)).await {
            Some(Ok(result)) => Ok(result),
            Some(Err(_)) => {
                Err(self.state.fail_unknown(format!("no answer to {what} within {} s", limit.as_secs_f32())))
            }
            None => Err(RemoteError::Unknown { why: self.state.cause().to_owned() }),
        }
    }

    /// Waits for a reply on the control connection.
    pub(super) async fn reply(
        &self,
        command: &str,
        limit: Duration,
        reply: impl Future<Output = io::Result<Reply>>,
    ) -> Result<Reply, RemoteError> {
        let lost = |error| self.state.fail_unknown(format!("waiting for the reply to {command} failed ({error})"));
        self.run(command, limit, reply).await?.map_err(lost)
    }
}

impl Client {
    /// Sends a command, and returns its reply if that has one of the `expected` codes.
    pub(super) async fn ask(&mut self, command: &str, argument: &str, expected: &[u16]) -> Result<Reply, RemoteError> {
        if !self.timer.state.is_up() {
            return Err(RemoteError::NotSent { why: self.timer.state.cause().to_owned() });
        }
        let exchange = self.connection.control.exchange(command, argument);
        let reply = self.timer.reply(command, self.timer.limits.request, exchange).await?;
        if expected.contains(&reply.code) { Ok(reply) } else { Err(self.failure(command, argument, &reply)) }
    }

    /// Classifies a reply that was not expected.
    pub(super) fn failure(&self, command: &str, argument: &str, reply: &Reply) -> RemoteError {
        if reply.code == 530 && ["not logged", "login", "log in"].iter().any(|words| reply.mentions(words)) {
            let why = format!("the server has ended our login: {reply}");
            self.timer.state.fail(why.clone());
            // The publish was sent, so only an observation of the final name may show that it had no effect.
            return if command == "RNTO" {
                RemoteError::refused(Refusal::Other, why)
            } else {
                RemoteError::NotSent { why }
            };
        }
        match reply.refusal(argument) {
            Some(kind) => RemoteError::refused(kind, reply.to_string()),
            None => self.timer.state.fail_unknown(format!("the server {ANSWERED} {command} with {reply}")),
        }
    }

    pub(super) fn offers(&self, feature: &str) -> bool {
        self.connection.facts.extensions.contains_key(feature)
    }

    /// The absolute path of a name, or of the directory itself for an empty one. A server takes no part of an absolute
    /// path for an option.
    pub(super) fn path(&self, name: &str) -> String {
        let directory = &self.connection.facts.directory;
        if name.is_empty() { directory.clone() } else { format!("{}/{name}", directory.trim_end_matches('/')) }
    }

    /// Logs in again if the next data connection could not resume this login's TLS session. No command is open then, so
    /// nothing is repeated.
    pub(super) async fn renew_spent_login(&mut self) -> Result<(), RemoteError> {
        if !self.connection.tls.is_spent() {
            return Ok(());
        }
        self.log_in_again("which TLS 1.3 needed").await.map_err(|why| {
            self.timer.state.fail(why.clone());
            RemoteError::NotSent { why }
        })
    }

    /// Replaces the control connection. The error is a message that includes `occasion`.
    pub(super) async fn log_in_again(&mut self, occasion: &str) -> Result<(), String> {
        // The old login ends first, because the server may allow only one.
        self.quit().await;
        match log_in(&self.account, &self.timer.limits).await {
            Ok(new) if new.facts == self.connection.facts => {
                self.connection = new;
                Ok(())
            }
            Ok(_) => Err(format!("a new login, {occasion}, led to another server or folder")),
            Err(error) => Err(format!("a new login, {occasion}, failed: {error}")),
        }
    }

    pub(super) async fn quit(&mut self) {
        let ended = tokio::time::timeout(self.timer.limits.goodbye, self.connection.control.quit()).await;
        if !matches!(ended, Ok(Ok(()))) {
            tracing::debug!(answer = ?ended, "an FTPS server did not confirm the end of a login");
        }
    }
}

/// Reclassifies the unknown effect of a command that only prepares a change: the change itself was certainly not sent.
pub(super) fn before_the_change(error: RemoteError) -> RemoteError {
    match error {
        RemoteError::Unknown { why } => RemoteError::NotSent { why },
        other => other,
    }
}
