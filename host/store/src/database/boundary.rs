//! Runs a write that changes a job's state (a "boundary"), and finds out whether it committed. If the database's reply
//! is lost, the job's row is read again to see whether the write took effect.
//!
//! A statement may still commit after its sqlx future is dropped. The write therefore runs in a task of its own, which
//! continues even if the caller gives up, and which the pool waits for when it closes.

use std::future::Future;
use std::time::Duration;

use futures::future::BoxFuture;
use uuid::Uuid;
use waybill_rules::ids::JobId;

use crate::database::connection::Connection;
use crate::database::error::StoreError;
use crate::database::found::{self, JobSnapshot};
use crate::database::pools::Pool;
use crate::database::write::Write;

/// How long the re-read after a lost reply may take, its connection included.
pub const REREAD_WITHIN: Duration = Duration::from_secs(5);

/// When the job's row is read to find out whether the write took effect.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum AskTheRow {
    /// Only after a lost reply.
    AfterALostAnswer,
    /// Only after a lost reply, and only to confirm success. If the row does not show the write, the result stays
    /// unknown, because the statement may still be running. This is for people's requests, since a person would act on
    /// "nothing was written".
    OnlyForSuccess,
    /// After a lost reply, and also when the statement matched no row, because an earlier call for the same attempt may
    /// have committed late.
    Always,
}

/// Decides from the job's state and owner whether the write took effect, and returns its value if it did.
pub(crate) type Landed<T> =
    Box<dyn for<'c> FnOnce(&'c mut Connection, &'c JobSnapshot) -> BoxFuture<'c, Result<Option<T>, StoreError>> + Send>;

/// A write that moves a job to another state, with the means to find out whether it committed.
pub(crate) struct Boundary<T> {
    /// The transition's name, for errors.
    pub act: &'static str,
    pub job: Uuid,
    /// The tenant for whom the write is made. Another tenant's job counts as absent.
    pub tenant: Option<Uuid>,
    pub ask: AskTheRow,
    pub landed: Landed<T>,
}

/// Makes a check that needs only the job's snapshot, and no further statement.
pub(crate) fn landed_if<T: Send + 'static>(
    check: impl FnOnce(&JobSnapshot) -> Option<T> + Send + 'static,
) -> Landed<T> {
    Box::new(move |_, found| {
        let value = check(found);
        Box::pin(std::future::ready(Ok(value)))
    })
}

impl<T: Send + 'static> Boundary<T> {
    /// Runs the statement in a tracked task. The statement returns the written value, or `None` if it matched no row.
    pub async fn run<S, F>(self, pool: &Pool, statement: S) -> Result<Write<T>, StoreError>
    where
        S: FnOnce(Box<Connection>) -> F + Send + 'static,
        F: Future<Output = Result<Option<T>, sqlx::Error>> + Send + 'static,
    {
        let act = self.act;
        let task = pool.writes().spawn({
            let pool = pool.clone();
            async move { self.settle(&pool, statement).await }
        });
        match task.await {
            Ok(answer) => answer,
            // The task panicked or the runtime is shutting down, so it is unknown whether the write committed.
            Err(lost) => Err(StoreError::MaybeCommitted { act, source: lost.into() }),
        }
    }

    async fn settle<S, F>(self, pool: &Pool, statement: S) -> Result<Write<T>, StoreError>
    where
        S: FnOnce(Box<Connection>) -> F,
        F: Future<Output = Result<Option<T>, sqlx::Error>>,
    {
        let connection = pool.acquire(self.act).await?;
        match statement(connection).await {
            Ok(Some(value)) => Ok(Write::Written(value)),
            Ok(None) => {
                let mut connection = pool.acquire(self.act).await?;
                let ask = self.ask;
                self.reread(&mut connection, ask == AskTheRow::Always).await
            }
            Err(error) => match StoreError::sort(self.act, error) {
                StoreError::MaybeCommitted { act, source } => {
                    let only_success = self.ask == AskTheRow::OnlyForSuccess;
                    let reread = async {
                        let mut connection = pool.fresh().await.map_err(|error| StoreError::never_sent(act, error))?;
                        self.reread(&mut connection, true).await
                    };
                    match tokio::time::timeout(REREAD_WITHIN, reread).await {
                        Ok(Ok(answer)) if answer.is_written() || !only_success => Ok(answer),
                        Ok(_) | Err(_) => Err(StoreError::MaybeCommitted { act, source }),
                    }
                }
                answer => Err(answer),
            },
        }
    }

    async fn reread(self, connection: &mut Connection, ask_the_row: bool) -> Result<Write<T>, StoreError> {
        let Some(found) = found::read(connection, JobId(self.job), self.tenant).await? else {
            return Ok(Write::Absent);
        };
        if ask_the_row && let Some(value) = (self.landed)(connection, &found).await? {
            return Ok(Write::Written(value));
        }
        Ok(Write::Refused(found))
    }
}
