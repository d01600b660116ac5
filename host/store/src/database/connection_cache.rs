//! Passes a connection straight from one statement to the next.
//!
//! sqlx pings the server whenever a connection returns to its pool, which doubles the round trips of a busy host. A
//! connection whose statement has just succeeded needs no ping, so it is kept here for a moment.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use sqlx::pool::PoolConnection;
use sqlx::{Connection as _, Postgres};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::connector::Connector;

/// After this at the latest, an unused connection returns to the pool.
const KEPT_FOR: Duration = Duration::from_millis(200);
/// The longest wait for the reply to a ping.
pub(super) const AT_ONCE: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct ConnectionCache {
    pub connector: Connector,
    /// One permit for each connection of the pool. Callers queue here, because the pool does not see cached
    /// connections.
    permits: Arc<Semaphore>,
    /// The cached connections. It is `Some` while a timer is running that will return them to the pool.
    kept: Mutex<Option<Vec<PoolConnection<Postgres>>>>,
    /// True if this cache has only the connection of a dry run, which is never replaced or passed to another pool.
    pub is_dry_run: bool,
}

impl ConnectionCache {
    pub fn of(connector: Connector) -> Arc<Self> {
        let permits = Arc::new(Semaphore::new(connector.pool.options().get_max_connections() as usize));
        Arc::new(Self { connector, permits, kept: Mutex::default(), is_dry_run: false })
    }

    /// A cache for a dry run, with one of this pool's connections.
    pub async fn for_dry_run(&self) -> Result<Arc<Self>, sqlx::Error> {
        let (mut only, _permit) = self.lend().await?;
        only.close_on_drop();
        let (permits, kept) = (Arc::new(Semaphore::new(1)), Mutex::new(Some(vec![only])));
        Ok(Arc::new(Self { connector: self.connector.apart(), permits, kept, is_dry_run: true }))
    }

    /// Closes the connection, which rolls back its transaction. Later statements fail, so none can run outside the dry
    /// run.
    pub fn end_dry_run(&self) {
        self.kept().iter_mut().for_each(Vec::clear);
    }

    pub async fn lend(&self) -> Result<(PoolConnection<Postgres>, OwnedSemaphorePermit), sqlx::Error> {
        let lent = async {
            let permit = Arc::clone(&self.permits).acquire_owned().await.map_err(|_| sqlx::Error::PoolClosed)?;
            let kept = self.kept().as_mut().and_then(Vec::pop);
            if self.is_dry_run && kept.is_none() {
                return Err(sqlx::Error::PoolClosed);
            }
            Ok((if let Some(kept) = kept { kept } else { Box::pin(self.connector.acquire()).await? }, permit))
        };
        tokio::time::timeout(self.connector.within(), lent).await.unwrap_or(Err(sqlx::Error::PoolTimedOut))
    }

    pub fn keep(self: &Arc<Self>, connection: PoolConnection<Postgres>) {
        if self.permits.is_closed() {
            return return_to_pool(connection);
        }
        let start_timer = || {
            let cache = Arc::downgrade(self);
            tokio::spawn(async move {
                tokio::time::sleep(KEPT_FOR).await;
                cache.upgrade().inspect(|cache| cache.return_all());
            });
            Vec::new()
        };
        self.kept().get_or_insert_with(start_timer).push(connection);
    }

    pub fn return_all(&self) {
        let kept = self.kept().take();
        for mut connection in kept.into_iter().flatten() {
            // Its buffers would otherwise keep the size of its largest statement.
            connection.shrink_buffers();
            return_to_pool(connection);
        }
    }

    pub async fn close(&self) {
        self.permits.close();
        self.return_all();
        self.connector.pool.close().await;
    }

    fn kept(&self) -> MutexGuard<'_, Option<Vec<PoolConnection<Postgres>>>> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for ConnectionCache {
    fn drop(&mut self) {
        // Returning a connection needs a runtime, which may be gone.
        self.kept().take().into_iter().flatten().for_each(|connection| drop(connection.detach()));
    }
}

/// Returns a connection to its pool. It is closed if the server does not reply to the ping.
pub(super) fn return_to_pool(mut connection: PoolConnection<Postgres>) {
    tokio::spawn(tokio::time::timeout(AT_ONCE, connection.return_to_pool()));
}
