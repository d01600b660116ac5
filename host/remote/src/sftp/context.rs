//! What the steps of opening an SSH connection share: the settings, the time limit, and the wording of errors.

use std::fmt::Display;
use std::future::Future;

use crate::account::access::{PasswordMethod, SshOptions};
use crate::account::endpoint::SftpEndpoint;
use crate::error::ConnectError;
use crate::transport::limits::SessionLimits;

pub(super) struct ConnectContext<'a> {
    pub endpoint: &'a SftpEndpoint,
    pub options: &'a SshOptions,
    pub password_method: Option<PasswordMethod>,
    pub limits: &'a SessionLimits,
    pub is_jump: bool,
}

impl ConnectContext<'_> {
    /// Runs a step within the time limit for connecting. `what` says what the step waits for.
    pub async fn bounded<T>(&self, what: &str, step: impl Future<Output = T>) -> Result<T, ConnectError> {
        tokio::time::timeout(self.limits.connect, step).await.map_err(|_| self.unreachable(self.late(what)))
    }

    /// Runs a step like [`Self::bounded`], and treats its failure as an unreachable server.
    pub async fn within<T, E: Display>(
        &self,
        what: &str,
        step: impl Future<Output = Result<T, E>>,
    ) -> Result<T, ConnectError> {
        self.bounded(what, step)
            .await?
            .map_err(|error| self.unreachable(format!("waiting for {what} failed ({error})")))
    }

    pub fn server(&self) -> String {
        format!("{}{}", if self.is_jump { "the jump host " } else { "" }, self.endpoint.server())
    }

    pub fn late(&self, what: &str) -> String {
        format!("no response within {} s (waiting for {what})", self.limits.connect.as_secs())
    }

    pub fn unreachable(&self, why: String) -> ConnectError {
        ConnectError::Unreachable { server: self.server(), why }
    }

    pub fn protocol(&self, why: impl Into<String>) -> ConnectError {
        ConnectError::Protocol { server: self.server(), why: why.into() }
    }
}
