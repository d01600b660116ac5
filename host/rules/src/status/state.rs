//! The code that tells a script what has become of a delivery, and so whether it may send the data again.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::file_set::FileSet;
use crate::job::status::Status;
use crate::pieces::Pieces;

/// If several of these apply, the first one counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum DeliveryState {
    /// A job of the key is Completed.
    Delivered,
    /// A job of the key is Queued, Running or Delivering.
    UnderWay,
    /// The outcome of a job of the key is unknown.
    Unknown,
    /// A replacement found the file at the partner, although no job is recorded as Completed.
    Found,
    /// A standing order will replace the failed job, or may still do so.
    AwaitsStandingOrder,
    /// All jobs of the key have ended without completing, but files of its set or pieces of its run have arrived, may have,
    /// or may still be sent. A new job could give the partner their data twice.
    Partial,
    /// All jobs of the key have ended without completing, and only a person can add one. No file of its set and no piece of
    /// its run has arrived or is still to be sent.
    NotDelivered,
}

/// One job of a delivery key.
#[derive(Debug, Clone, Copy)]
pub struct JobFacts {
    pub status: Status,
    /// It is a retry that found an earlier job's file at the partner.
    pub has_found_the_file: bool,
    /// An automatic retry will replace it, or may still do so.
    pub awaits_automatic_retry: bool,
}

/// The files of a delivery that other keys send. A single file and a piece have none.
#[derive(Debug, Default)]
pub struct OtherFiles {
    pub set: Option<FileSet>,
    pub pieces: Option<Box<Pieces>>,
    /// Version 0.5.0 has built its unapproved file again under another key.
    pub has_separate_retry: bool,
}

impl DeliveryState {
    /// The state of a delivery as far as one of its jobs shows it. The delivery has the least state among its jobs.
    pub fn of(job: JobFacts, others: &OtherFiles) -> Self {
        match job.status {
            Status::Completed => Self::Delivered,
            Status::Queued | Status::Running | Status::Delivering => Self::UnderWay,
            Status::OutcomeUnknown => Self::Unknown,
            Status::Failed if job.has_found_the_file => Self::Found,
            Status::Failed if job.awaits_automatic_retry => Self::AwaitsStandingOrder,
            Status::Failed | Status::Canceled | Status::Rejected | Status::Stopped => {
                if others.may_reach_the_partner() { Self::Partial } else { Self::NotDelivered }
            }
        }
    }

    /// True if the key's own jobs do nothing more unless a person acts.
    pub const fn is_settled(self) -> bool {
        match self {
            Self::Delivered | Self::Found | Self::Partial | Self::NotDelivered => true,
            Self::UnderWay | Self::Unknown | Self::AwaitsStandingOrder => false,
        }
    }

    /// True if all jobs of the key have ended without completing, whatever has become of its other files.
    pub const fn has_ended_undelivered(self) -> bool {
        matches!(self, Self::Partial | Self::NotDelivered)
    }

    /// Like [`Self::has_ended_undelivered`], but an automatic retry may still add a job.
    pub const fn is_undelivered_so_far(self) -> bool {
        self.has_ended_undelivered() || matches!(self, Self::AwaitsStandingOrder)
    }
}

impl OtherFiles {
    /// True if one of them has arrived, may have, or may still be sent.
    fn may_reach_the_partner(&self) -> bool {
        let of_set = |set: &FileSet| {
            // The database lets no further file of a set be sent once the set has ended.
            let is_open = !set.has_ended() && set.files.iter().any(|file| !file.status.is_terminal());
            // `has_begun` covers only the members, and a person can settle the last file as delivered before them.
            let is_sent = |status| matches!(status, Status::Delivering | Status::OutcomeUnknown | Status::Completed);
            set.has_begun || set.files.last().is_some_and(|last| is_sent(last.status)) || is_open
        };
        let of_run = |pieces: &Pieces| pieces.has_begun || pieces.unknown > 0 || pieces.under_way > 0;
        self.has_separate_retry || self.set.as_ref().is_some_and(of_set) || self.pieces.as_deref().is_some_and(of_run)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use uuid::Uuid;

    use super::*;
    use crate::file_set::{SetFile, Turn};

    const MAY_HAVE_ARRIVED: [Status; 3] = [Status::Delivering, Status::OutcomeUnknown, Status::Completed];

    fn state(status: Status, others: &OtherFiles) -> DeliveryState {
        DeliveryState::of(JobFacts { status, has_found_the_file: false, awaits_automatic_retry: false }, others)
    }

    fn file(status: Status) -> SetFile {
        let content = json!({ "id": Uuid::nil(), "in_bucket": false, "chunks": 1, "bytes": 1, "sha256": "0".repeat(64), "removed": false });
        let kept = json!({
            "name": "a.csv", "content": content, "built_at": "2030-01-01T00:00:00Z", "is_encrypted": false, "is_fixed": true,
            "awaits_approval": false, "needs_second_person": false,
        });
        SetFile {
            job: Uuid::nil(),
            delivery_key: "a".to_owned(),
            status,
            failure_reason: None,
            is_forgotten: false,
            reference: None,
            kept: serde_json::from_value(kept).unwrap(),
        }
    }

    /// A set as the job of the file at this place sees it.
    fn set(statuses: [Status; 3], place: usize) -> FileSet {
        let has_begun = statuses[..2].iter().any(|status| MAY_HAVE_ARRIVED.contains(status));
        let files = statuses.map(file).to_vec();
        FileSet { job: Uuid::nil(), place, has_begun, given_up_by: None, is_retired: false, files }
    }

    #[test]
    fn a_set_is_not_delivered_exactly_if_no_file_can_have_arrived_and_none_is_still_to_be_sent() {
        let all = || Status::ALL.iter().copied();
        for statuses in all().flat_map(|a| all().flat_map(move |b| all().map(move |c| [a, b, c]))) {
            let can_reach_the_partner = (1..=3).zip(statuses).any(|(place, status)| {
                MAY_HAVE_ARRIVED.contains(&status)
                    || (!status.is_terminal() && !matches!(set(statuses, place).turn(), Turn::Never(_)))
            });
            for (place, status) in (1..=3).zip(statuses) {
                let shown = state(status, &OtherFiles { set: Some(set(statuses, place)), ..OtherFiles::default() });
                let is_safe_to_repeat = status.is_terminal() && !can_reach_the_partner;
                assert_eq!(shown == DeliveryState::NotDelivered, is_safe_to_repeat, "file {place} of {statuses:?}");
            }
        }
    }

    #[test]
    fn a_run_that_has_ended_is_partial_if_a_piece_has_arrived_may_have_or_is_still_to_be_sent() {
        let run = |delivered, unknown, under_way| {
            let pieces = Pieces {
                total: 2 + delivered + unknown + under_way,
                delivered,
                delivered_rows: delivered,
                under_way,
                failed: 1,
                unknown,
                unsent: 1,
                last_number: 3,
                has_begun: delivered > 0,
                problems: Vec::new(),
                next: None,
            };
            OtherFiles { pieces: Some(Box::new(pieces)), ..OtherFiles::default() }
        };
        for ended in [Status::Failed, Status::Canceled, Status::Rejected, Status::Stopped] {
            assert_eq!(state(ended, &run(0, 0, 0)), DeliveryState::NotDelivered);
            for others in [run(1, 0, 0), run(0, 1, 0), run(0, 0, 1)] {
                assert_eq!(state(ended, &others), DeliveryState::Partial, "{ended} with {others:?}");
            }
        }
    }
}
