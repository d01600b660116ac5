//! Runs statements that only read or can safely be repeated, so that a lost reply needs no further check.

/// Runs an sqlx query on a connection of the pool with the named method, and classifies its error as a `StoreError`.
macro_rules! run {
    ($pool:expr, $act:expr, $query:ident.$method:ident) => {{
        let mut connection = $pool.acquire($act).await?;
        $query.$method(&mut *connection).await.map_err(|error| $crate::database::error::StoreError::sort($act, error))
    }};
}

/// Like [`run`], but with sequential scans turned off, for a statement that looks up many rows. A query plan that was
/// cached while their table was small would read the whole table again for each row.
macro_rules! run_by_index {
    ($pool:expr, $act:expr, $query:ident.$method:ident) => {{
        let mut connection = $pool.acquire($act).await?;
        let ran = async {
            connection.begin().await?;
            sqlx::Executor::execute(&mut *connection, "SET LOCAL enable_seqscan = off").await?;
            let found = $query.$method(&mut *connection).await?;
            connection.commit().await.map(|()| found)
        };
        ran.await.map_err(|error| $crate::database::error::StoreError::sort($act, error))
    }};
}

pub(crate) use {run, run_by_index};
