//! The host's limits and delays for trying a job again.

use std::time::Duration;

use waybill_rules::policy::growing_delay;

/// The longest time between two checks whether the partner has collected our previous file.
const LONGEST_NAME_CHECK_DELAY: Duration = Duration::from_mins(5);

/// How often and how soon a job is tried again.
#[derive(Debug, Clone)]
pub struct RetrySettings {
    /// How many attempts a job gets before it fails.
    pub max_attempts: i32,
    /// How long a job waits after it returns to the queue. The wait doubles with each attempt.
    pub first_backoff: Duration,
    pub longest_backoff: Duration,
    /// How long after an unknown outcome the first check of the partner's server is due.
    pub look_after: Duration,
}

impl RetrySettings {
    /// How long a job waits before the next check, once our previous file has been seen this often.
    pub(crate) fn name_check_delay(&self, checks: u32) -> Duration {
        growing_delay(checks, self.first_backoff, self.longest_backoff.min(LONGEST_NAME_CHECK_DELAY))
            .max(Duration::from_secs(1))
    }
}
