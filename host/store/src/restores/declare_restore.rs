//! A person says that the database was restored. From the commit on, every job is held back.

use crate::database::error::StoreError;
use crate::database::pools::Pool;

/// Repeating it is safe: it holds back again what was accepted in between.
pub async fn declare_restore(pool: &Pool, statement: &str, declared_by: &str) -> Result<(), StoreError> {
    const ACT: &str = "declare_restore";
    let mut connection = pool.acquire(ACT).await?;
    sqlx::query!(
        "-- store::declare_restore
         INSERT INTO restores (statement, declared_by) VALUES ($1, $2)",
        statement,
        declared_by
    )
    .execute(&mut *connection)
    .await
    .map(drop)
    .map_err(|error| StoreError::sort(ACT, error))
}
