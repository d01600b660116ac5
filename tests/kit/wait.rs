//! Waits for something that another task, process or server does, by polling with a time limit.

use std::time::Duration;

use anyhow::bail;
use tokio::time::Instant;

/// Long enough for a loaded machine; a test that needs it has failed.
pub const BOUND: Duration = Duration::from_mins(1);
const SHORTEST_PAUSE: Duration = Duration::from_millis(5);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// Waits for New Year in UTC if it is less than three minutes away, and otherwise returns at once. Call it first in a
/// test during which a yearly schedule must not run, or a yearly counter must not start again.
#[expect(clippy::disallowed_methods, reason = "the tests' database has this machine's clock")]
pub async fn clear_of_new_year() {
    let year_after = |ahead: Duration| (time::OffsetDateTime::now_utc() + ahead).year();
    while year_after(Duration::ZERO) < year_after(Duration::from_mins(3)) {
        tokio::time::sleep(LONGEST_PAUSE).await;
    }
}

/// Polls until `look` returns a value, and returns that. `what` ends the sentence "waited in vain for …".
pub async fn until<T, Look>(what: &str, look: Look) -> anyhow::Result<T>
where
    Look: AsyncFnMut() -> anyhow::Result<Option<T>>,
{
    until_within(BOUND, what, look).await
}

pub async fn until_within<T, Look>(bound: Duration, what: &str, mut look: Look) -> anyhow::Result<T>
where
    Look: AsyncFnMut() -> anyhow::Result<Option<T>>,
{
    let start = Instant::now();
    loop {
        if let Some(found) = look().await? {
            return Ok(found);
        }
        if start.elapsed() > bound {
            bail!("waited in vain for {what} ({} s)", bound.as_secs());
        }
        // The pause grows with the wait, so that polling does not take the processor from the awaited work.
        tokio::time::sleep((start.elapsed() / 8).clamp(SHORTEST_PAUSE, LONGEST_PAUSE)).await;
    }
}
