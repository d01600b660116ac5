//! A job's wait for a reused file name that an earlier delivery still occupies, or must use first.
//!
//! The oldest job that needs the name waits for the partner to take the earlier file. The others wait for that job.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use uuid::Uuid;

use crate::job::facts::{Entry, Found};
use crate::job::status::Status;
use crate::zone::Zone;

/// Whatever ends a wait for another job also wakes the waiting one, so these delays are only a fallback.
pub(super) const NEXT_IN_LINE: Duration = Duration::from_secs(30);
pub(super) const UNTIL_WOKEN: Duration = Duration::from_mins(10);

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct NameWait {
    /// The final name that the job needs.
    pub name: String,
    /// The job of the oldest delivery that must use the name before this one.
    pub ahead: Option<JobAhead>,
    /// What the job's latest attempt found in its way.
    pub file: Option<UntakenFile>,
    /// How often that file has been seen.
    pub checks: u32,
    #[serde(with = "time::serde::rfc3339")]
    pub checked_at: OffsetDateTime,
    #[serde(with = "time::serde::rfc3339")]
    pub next_check_at: OffsetDateTime,
}

/// A job that must be sent before the one that waits.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct JobAhead {
    pub job: Uuid,
    pub delivery_key: String,
    pub status: Status,
}

/// A file of an earlier delivery that the partner has not taken yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UntakenFile {
    pub name: String,
    pub seen: Entry,
    /// A sentence that says what is known about the file.
    pub why: String,
    /// The digest of the destination's version under which the job had to wait. Another version may not need the name.
    pub version: String,
}

impl JobAhead {
    /// When the waiting job is judged again, if nothing wakes it.
    pub(super) const fn delay(&self) -> Duration {
        if matches!(self.status, Status::Queued) { UNTIL_WOKEN } else { NEXT_IN_LINE }
    }
}

impl UntakenFile {
    /// True if the name still shows a file of the same size and time.
    pub fn is_still_there(&self, found: &Found) -> bool {
        matches!(found, Found::Present(now) if (now.bytes, now.modified) == (self.seen.bytes, self.seen.modified))
    }
}

impl NameWait {
    /// The job ahead if it has failed, so that the wait lasts until it is retried or given up.
    pub(super) fn failed_ahead(&self) -> Option<&JobAhead> {
        self.ahead.as_ref().filter(|ahead| ahead.status == Status::Failed)
    }

    /// Says what the job waits for, unless it only keeps its place in the line.
    pub fn sentence(&self) -> Option<String> {
        if let Some(JobAhead { delivery_key, .. }) = &self.ahead {
            return Some(format!(
                "The job is waiting for the file name {:?}, which the delivery “{delivery_key}” will use first.",
                self.name
            ));
        }
        let checked = Zone::default().at(self.checked_at).strftime("%F %TZ").to_string();
        Some(format!(
            "{} The new file will be sent once the partner collects that file, which was last seen at {checked}.",
            self.file.as_ref()?.why
        ))
    }

    /// Returns `None` if the job is the first in its line, and it is time to ask the partner's server again.
    pub(super) fn check_in(&self, now: OffsetDateTime) -> Option<Duration> {
        self.ahead.as_ref().map(JobAhead::delay).or_else(|| (self.next_check_at - now).try_into().ok())
    }
}
