//! Records a person's declaration that the database was restored. Once it commits, every job is in recovery mode.

use crate::database::error::StoreError;
use crate::database::pools::Pool;

/// Declares a restore. Repeating this is safe, but starts recovery mode again if the loss was accepted in between.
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
