//! Repeats a statement while the database is away, so that its restart within a lease costs no delivery.
//!
//! Only for reads, and for writes that are conditional or harmless to repeat. Nothing at the partner is ever repeated.

use std::time::Duration;

use tokio::time::Instant;
use waybill_store::StoreError;

const PAUSE: Duration = Duration::from_millis(250);

/// Calls until the database answers, for at most `within`. `was_cut` knows an answer that says only that the statement
/// did not get through.
pub(crate) async fn until_answered<T, F: Future<Output = Result<T, StoreError>>>(
    within: Duration,
    was_cut: impl Fn(&T) -> bool,
    call: impl Fn() -> F,
) -> Result<T, StoreError> {
    let began = Instant::now();
    loop {
        let answer = call().await;
        let again = match &answer {
            Ok(answer) => was_cut(answer),
            Err(StoreError::NeverSent { .. } | StoreError::MaybeCommitted { .. }) => true,
            Err(StoreError::Answered { .. } | StoreError::Unreadable { .. }) => false,
        };
        if !again || began.elapsed() >= within {
            return answer;
        }
        tokio::time::sleep(PAUSE).await;
    }
}
