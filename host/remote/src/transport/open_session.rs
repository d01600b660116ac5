//! The part of a session that all transports share: facts about the server, limits, the connection's state, and running
//! requests.
//!
//! Every request has a time limit and runs in a task of its own, so dropping its caller never leaves a request half
//! sent or a reply unread. A request whose effect is unknown, such as one that timed out, ends the session: it may
//! still take effect, and could then be confused with later requests.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::FutureExt as _;
use tokio_util::task::TaskTracker;
use waybill_rules::job::facts::{Entry, Found};

use crate::error::{CreateError, Refusal, RemoteError};
use crate::transport::connection_state::ConnectionState;
use crate::transport::limits::SessionLimits;
use crate::transport::requests::Lifecycle;
use crate::transport::server_facts::ServerFacts;

/// An open session of one transport. It ends when it is dropped and its last request has ended.
pub(crate) struct OpenSession<Kind> {
    pub(crate) inner: Arc<Inner<Kind>>,
}

pub(crate) struct Inner<Kind> {
    pub(crate) transport: Kind,
    pub(crate) connection: Arc<ConnectionState>,
    pub(crate) facts: ServerFacts,
    pub(crate) limits: SessionLimits,
    tasks: TaskTracker,
}

impl<Kind> std::fmt::Debug for OpenSession<Kind> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Session")
            .field("server", &self.inner.facts)
            .field("usable", &self.inner.connection.is_up())
            .finish()
    }
}

impl<Kind> Drop for Inner<Kind> {
    fn drop(&mut self) {
        self.connection.fail(CLOSED);
    }
}

const CLOSED: &str = "the session was closed";

#[async_trait]
impl<Kind: Send + Sync> Lifecycle for OpenSession<Kind> {
    fn server(&self) -> &ServerFacts {
        &self.inner.facts
    }

    fn is_usable(&self) -> bool {
        self.inner.connection.is_up()
    }

    fn is_idle(&self) -> bool {
        Arc::strong_count(&self.inner) == 1
    }

    async fn close(&self) {
        self.inner.tasks.close();
        if tokio::time::timeout(self.inner.limits.goodbye, self.inner.tasks.wait()).await.is_err() {
            tracing::debug!("the session is closed while requests are still open");
        }
        self.inner.connection.fail(CLOSED);
    }
}

impl<Kind> OpenSession<Kind> {
    pub(crate) fn new(
        transport: Kind,
        connection: Arc<ConnectionState>,
        facts: ServerFacts,
        limits: SessionLimits,
    ) -> Self {
        Self { inner: Arc::new(Inner { transport, connection, facts, limits, tasks: TaskTracker::new() }) }
    }

    /// Runs one request within [`SessionLimits::request`].
    pub(crate) async fn request<T, F>(
        &self,
        what: &'static str,
        request: impl FnOnce(Arc<Inner<Kind>>) -> F,
    ) -> Result<T, RemoteError>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, RemoteError>> + Send + 'static,
    {
        self.run(what, self.inner.limits.request, request).await
    }

    /// Runs an upload, which may take as long as it makes progress. Each of its steps must have its own time limit.
    pub(crate) async fn run_upload<T, F>(&self, upload: impl FnOnce(Arc<Inner<Kind>>) -> F) -> Result<T, CreateError>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, CreateError>> + Send + 'static,
    {
        let ran = self.run("an upload", Duration::MAX, |inner| upload(inner).map(Ok)).await;
        ran.map_err(|error| CreateError { may_exist: !matches!(error, RemoteError::NotSent { .. }), error })?
    }

    /// Runs an operation to its end, unless the session has already ended. `what` names it in errors.
    pub(crate) async fn run<T, F>(
        &self,
        what: &'static str,
        limit: Duration,
        operation: impl FnOnce(Arc<Inner<Kind>>) -> F,
    ) -> Result<T, RemoteError>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, RemoteError>> + Send + 'static,
    {
        if !self.inner.connection.is_up() {
            return Err(RemoteError::NotSent { why: self.inner.connection.cause().to_owned() });
        }
        let connection = Arc::clone(&self.inner.connection);
        let operation = operation(Arc::clone(&self.inner));
        let task = self.inner.tasks.spawn(async move {
            let result = tokio::time::timeout(limit, operation).await.unwrap_or_else(|_| {
                Err(RemoteError::Unknown { why: format!("no answer to {what} within {} s", limit.as_secs_f32()) })
            });
            if let Err(RemoteError::Unknown { why }) = &result {
                connection.fail(why.clone());
            }
            result
        });
        task.await.unwrap_or_else(|error| Err(RemoteError::Unknown { why: format!("{what} did not end: {error}") }))
    }
}

/// Turns the result of a stat into an observation. Only "no such file" means that the name is absent.
pub(crate) fn found(stat: Result<Entry, RemoteError>) -> Result<Found, RemoteError> {
    match stat {
        Ok(entry) => Ok(Found::Present(entry)),
        Err(refusal) if refusal.says_absent() => Ok(Found::Absent),
        Err(RemoteError::Refused { code, text }) if Refusal::of_code(code) == Some(Refusal::Denied) => {
            Ok(Found::NotVisible { why: text })
        }
        Err(error) => Err(error),
    }
}
