//! The trait through which a drain sends its entries, and its implementation for the broker.

use std::time::Duration;

use waybill_broker::{BrokerError, Published, Publisher};
use waybill_store::ClaimedEntry;

#[async_trait::async_trait]
pub trait Emitter: Send + Sync {
    /// Sends the entries, and returns a result for each, in order.
    async fn emit(&self, page: &[ClaimedEntry]) -> Vec<Emission>;
}

#[derive(Debug, Clone)]
pub enum Emission {
    Published(Published),
    /// The entry cannot be sent now, for a reason that lies elsewhere. This counts against no limit.
    Deferred {
        code: &'static str,
        after: Duration,
    },
    /// `code` is stable; `why` is for the log.
    Failed {
        code: &'static str,
        why: String,
    },
}

#[async_trait::async_trait]
impl Emitter for Publisher {
    async fn emit(&self, page: &[ClaimedEntry]) -> Vec<Emission> {
        let messages: Vec<_> = page.iter().map(|entry| (entry.message, entry.job)).collect();
        match self.publish_page(&messages).await {
            Ok(published) => published.into_iter().map(Emission::Published).collect(),
            // A single entry may have caused the refusal of the whole page.
            Err(BrokerError::Refused { .. }) if page.len() > 1 => {
                let mut emissions = Vec::new();
                for entry in page.chunks(1) {
                    emissions.extend(self.emit(entry).await);
                }
                emissions
            }
            Err(error @ BrokerError::Unreachable { .. }) => {
                vec![Emission::Deferred { code: error.code(), after: Duration::from_secs(2) }; page.len()]
            }
            Err(error) => vec![Emission::Failed { code: error.code(), why: error.to_string() }; page.len()],
        }
    }
}
