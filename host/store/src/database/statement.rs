//! A statement whose lost reply needs no settling, because it only reads or can be repeated.

/// Runs a query of sqlx on a connection of the pool, by the method that is named, and sorts its error.
macro_rules! run {
    ($pool:expr, $act:expr, $query:ident.$method:ident) => {{
        let mut connection = $pool.acquire($act).await?;
        $query.$method(&mut *connection).await.map_err(|error| $crate::database::error::StoreError::sort($act, error))
    }};
}

/// Like [`run`], for a statement that looks up many rows. A plan that was made while their table was small would read
/// all of it again for each.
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
