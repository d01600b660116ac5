//! A database session as `waybill_owner`, for purges. Each batch is one transaction, which the caller ends.

use sqlx::{Executor, PgConnection};

use crate::database::error::StoreError;
use crate::database::installation::{self, SchemaError};
use crate::database::migrate::administrator;
use crate::database::pools::PLANNING;

pub(super) const ACT: &str = "purge";

pub struct OwnerSession(pub(super) PgConnection);

impl OwnerSession {
    pub async fn open(admin_url: &str) -> Result<Self, SchemaError> {
        let mut session = Self(administrator(admin_url).await.map_err(|error| StoreError::never_sent(ACT, error))?);
        session.execute(PLANNING).await?;
        session.execute("SET ROLE waybill_owner; SET timezone = 'UTC'; BEGIN ISOLATION LEVEL READ COMMITTED").await?;
        installation::check(&mut session.0).await?;
        Ok(session)
    }

    /// True in recovery mode, that is, after a restore or failover that nobody has accepted.
    pub async fn is_held(&mut self) -> Result<bool, StoreError> {
        sqlx::query_scalar("SELECT installation_in_recovery_mode()").fetch_one(&mut self.0).await.map_err(sort)
    }

    /// Commits or undoes the batch, and begins the next.
    pub async fn end_batch(&mut self, commit: bool) -> Result<(), StoreError> {
        self.execute(if commit { "COMMIT AND CHAIN" } else { "ROLLBACK AND CHAIN" }).await
    }

    async fn execute(&mut self, statements: &'static str) -> Result<(), StoreError> {
        self.0.execute(statements).await.map(drop).map_err(sort)
    }
}

pub(super) fn sort(error: sqlx::Error) -> StoreError {
    StoreError::sort(ACT, error)
}
