//! What a drain needs of the place where entries are kept.

use std::time::Duration;

use uuid::Uuid;
use waybill_store::{ClaimedEntry, OutboxAnswer, Setback, StoreError};

/// A write without a token is that of a drain without claim leases: it matches any entry that has not ended.
#[async_trait::async_trait]
pub trait OutboxStore: Send + Sync {
    /// False if it cannot keep a claimed entry from other drains.
    fn can_claim(&self) -> bool;

    async fn claim(
        &self,
        owner: &str,
        token: Uuid,
        page: u32,
        lease: Duration,
    ) -> Result<Vec<ClaimedEntry>, StoreError>;

    /// Ready entries, without a claim.
    async fn select(&self, page: u32) -> Result<Vec<ClaimedEntry>, StoreError>;

    /// An answer for each message, in order.
    async fn complete(&self, messages: &[Uuid], token: Option<Uuid>) -> Result<Vec<OutboxAnswer>, StoreError>;

    async fn set_back(&self, message: Uuid, token: Option<Uuid>, setback: &Setback)
    -> Result<OutboxAnswer, StoreError>;
}
