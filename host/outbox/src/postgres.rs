//! One channel of the database's outbox.

use std::time::Duration;

use uuid::Uuid;
use waybill_store::{self as store, ClaimedEntry, OutboxAnswer, Pool, Setback, StoreError};

use crate::store::OutboxStore;

pub struct PostgresStore {
    /// Under the dispatcher's login.
    pub pool: Pool,
    pub channel: String,
}

#[async_trait::async_trait]
impl OutboxStore for PostgresStore {
    fn can_claim(&self) -> bool {
        true
    }

    async fn claim(
        &self,
        owner: &str,
        token: Uuid,
        page: u32,
        lease: Duration,
    ) -> Result<Vec<ClaimedEntry>, StoreError> {
        store::claim_channel(&self.pool, &self.channel, owner, token, page, lease).await
    }

    async fn select(&self, page: u32) -> Result<Vec<ClaimedEntry>, StoreError> {
        store::select_outbox(&self.pool, &self.channel, page).await
    }

    async fn complete(&self, messages: &[Uuid], token: Option<Uuid>) -> Result<Vec<OutboxAnswer>, StoreError> {
        store::complete_page(&self.pool, messages, token).await
    }

    async fn set_back(
        &self,
        message: Uuid,
        token: Option<Uuid>,
        setback: &Setback,
    ) -> Result<OutboxAnswer, StoreError> {
        store::set_back_outbox(&self.pool, message, token, setback).await
    }
}
