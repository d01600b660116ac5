//! A statement whose lost reply needs no settling, because it only reads or can be repeated.

/// Runs a query of sqlx on a connection of the pool, by the method that is named, and sorts its error.
macro_rules! run {
    ($pool:expr, $act:expr, $query:ident.$method:ident) => {{
        let mut connection = $pool.acquire($act).await?;
        $query.$method(&mut *connection).await.map_err(|error| $crate::database::error::StoreError::sort($act, error))
    }};
}

pub(crate) use run;
