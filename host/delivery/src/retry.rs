//! Repeats a statement while the database is unavailable, so that a restart within one lease costs no delivery.
//!
//! Use it only for reads, and for writes that are conditional or harmless to repeat.

use std::time::Duration;

use tokio::time::Instant;
use waybill_store::StoreError;

const RETRY_AFTER: Duration = Duration::from_millis(250);

/// Repeats `call` until the database replies, for at most `within`. `was_interrupted` recognizes a successful result
/// which only says that the statement did not take effect.
pub(crate) async fn retry_while_unavailable<T, F: Future<Output = Result<T, StoreError>>>(
    within: Duration,
    was_interrupted: impl Fn(&T) -> bool,
    call: impl Fn() -> F,
) -> Result<T, StoreError> {
    let began = Instant::now();
    loop {
        let result = call().await;
        let again = match &result {
            Ok(result) => was_interrupted(result),
            Err(StoreError::NeverSent { .. } | StoreError::MaybeCommitted { .. }) => true,
            Err(StoreError::Answered { .. } | StoreError::Unreadable { .. }) => false,
        };
        if !again || began.elapsed() >= within {
            return result;
        }
        tokio::time::sleep(RETRY_AFTER).await;
    }
}
