//! The facts about a delivery as one value, and what follows from them: the state code for scripts, the state for
//! people, the starting point for verbs such as retry, and whether a new job may be advised.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::delivery::FileState;
use super::file_facts::FileFacts;
use crate::file_set::FileSet;
use crate::job::status::Status;
use crate::pieces::Pieces;
use crate::verbs::Arrival;

/// If several of these apply, the first one counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum DeliveryState {
    /// A job of the key is Completed, and so are the other files of its set or the pieces of its run.
    Delivered,
    /// A job of the key is Queued, Running or Delivering.
    UnderWay,
    /// The outcome of a job of the key is unknown. Or all have ended without completing, but evidence contradicts that, or a
    /// database restore may have erased a retry.
    Unknown,
    /// A replacement found the file at the partner, although no job is recorded as Completed.
    Found,
    /// An automatic retry will replace the failed job, or may still do so.
    #[serde(rename = "awaits_standing_order")]
    AwaitsAutomaticRetry,
    /// All jobs of the key have ended without completing, but files of its set or pieces of its run have arrived, may have,
    /// or may still be sent. Or the set or run was completed, and a file of it has since turned out to be lost. A new job
    /// could give the partner their data twice.
    Partial,
    /// All jobs of the key have ended without completing, and only a person can add one. No file of its set and no piece of
    /// its run has arrived or is still to be sent.
    NotDelivered,
}

/// Everything that is known about a delivery, as seen from one of its delivery keys.
#[derive(Debug, Default)]
pub struct DeliveryFacts {
    /// The original job of the key and its retries, newest first.
    pub jobs: Vec<JobFacts>,
    pub other_files: OtherFiles,
    /// For a member, these are the facts of its whole set.
    pub file: FileFacts,
}

/// One job of a delivery key.
#[derive(Debug, Clone, Copy)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct JobFacts {
    pub id: Uuid,
    pub status: Status,
    /// It is a retry that found an earlier job's file at the partner.
    pub has_found_the_file: bool,
    /// An automatic retry will replace it, or may still do so.
    pub awaits_automatic_retry: bool,
    /// It is recorded as failed, but a later check or the partner's answer shows that its file arrived.
    pub is_contradicted: bool,
    /// A retry of it may have been created in the time that a restore or failover has lost.
    pub may_have_lost_a_retry: bool,
}

/// The files of a delivery that other keys send. A single file and a piece have none.
#[derive(Debug, Default)]
pub struct OtherFiles {
    pub set: Option<FileSet>,
    pub pieces: Option<Box<Pieces>>,
    /// Version 0.5.0 has built its unapproved file again under another key.
    pub has_separate_retry: bool,
}

impl DeliveryFacts {
    /// The state according to the recorded outcomes of the key's jobs, without regard to anything that contradicts
    /// them.
    pub fn recorded_state(&self) -> DeliveryState {
        self.jobs.iter().map(|job| self.state_by(job)).min().unwrap_or(DeliveryState::Unknown)
    }

    /// The code for scripts, which may send the data again after `NotDelivered`.
    pub fn state(&self) -> DeliveryState {
        let is_in_doubt = self.jobs.iter().any(|job| job.is_contradicted || job.may_have_lost_a_retry);
        match self.recorded_state() {
            DeliveryState::NotDelivered if is_in_doubt => DeliveryState::Unknown,
            DeliveryState::Delivered => self.other_files.state_after_completion(),
            recorded => recorded,
        }
    }

    /// The job that the state comes from. Among several, the named job comes first, and then the newest.
    pub fn deciding_job(&self, named: Uuid) -> Uuid {
        self.jobs.iter().min_by_key(|job| (self.state_by(job), job.id != named)).map_or(named, |job| job.id)
    }

    /// The state that people see.
    pub fn file_state(&self) -> FileState {
        self.file.state()
    }

    /// Whether the key's file has arrived, as the verbs see it. `has_rows_in_doubt` says that the ledger keeps its rows
    /// out of other files because they are unconfirmed.
    pub fn arrival(&self, has_rows_in_doubt: bool) -> Arrival {
        match self.recorded_state() {
            DeliveryState::Delivered => Arrival::Delivered,
            DeliveryState::UnderWay => Arrival::UnderWay,
            state if state.is_undelivered_so_far() && !has_rows_in_doubt => Arrival::NotDelivered,
            _ => Arrival::Unknown,
        }
    }

    /// True if a new job cannot give the partner the data twice. A partner keeps nothing of a file that they have refused.
    pub fn allows_new_job(&self, is_refused_by_partner: bool) -> bool {
        let has_ended = matches!(self.recorded_state(), DeliveryState::Found | DeliveryState::NotDelivered)
            && !self.jobs.iter().any(|job| job.awaits_automatic_retry || job.may_have_lost_a_retry)
            && !self.other_files.may_reach_the_partner();
        has_ended && (is_refused_by_partner || self.state() == DeliveryState::NotDelivered)
    }

    /// The state of the delivery as far as one of its jobs shows it.
    fn state_by(&self, job: &JobFacts) -> DeliveryState {
        match job.status {
            Status::Completed => DeliveryState::Delivered,
            Status::Queued | Status::Running | Status::Delivering => DeliveryState::UnderWay,
            Status::OutcomeUnknown => DeliveryState::Unknown,
            Status::Failed if job.has_found_the_file => DeliveryState::Found,
            Status::Failed if job.awaits_automatic_retry => DeliveryState::AwaitsAutomaticRetry,
            _ if self.other_files.may_reach_the_partner() => DeliveryState::Partial,
            Status::Failed | Status::Canceled | Status::Rejected | Status::Stopped => DeliveryState::NotDelivered,
        }
    }
}

impl DeliveryState {
    /// True if the key's own jobs do nothing more unless a person acts.
    pub const fn is_settled(self) -> bool {
        match self {
            Self::Delivered | Self::Found | Self::Partial | Self::NotDelivered => true,
            Self::UnderWay | Self::Unknown | Self::AwaitsAutomaticRetry => false,
        }
    }

    /// True if all jobs of the key have ended without completing, whatever has become of its other files.
    pub const fn has_ended_undelivered(self) -> bool {
        matches!(self, Self::Partial | Self::NotDelivered)
    }

    /// Like [`Self::has_ended_undelivered`], but an automatic retry may still add a job.
    pub const fn is_undelivered_so_far(self) -> bool {
        self.has_ended_undelivered() || matches!(self, Self::AwaitsAutomaticRetry)
    }
}

impl OtherFiles {
    /// The state of a set or run whose own job has completed. A person can settle one of its files as lost afterward.
    fn state_after_completion(&self) -> DeliveryState {
        // After a restore, a person can record that the partner has a whole set whose jobs were lost.
        let is_own = |set: &&FileSet| !set.is_member() && !set.files.last().is_some_and(|last| last.is_forgotten);
        match (self.set.as_ref().filter(is_own).and_then(FileSet::missing), self.pieces.as_deref()) {
            (Some(file), _) if file.status == Status::OutcomeUnknown => DeliveryState::Unknown,
            (Some(file), _) if !file.status.is_terminal() => DeliveryState::UnderWay,
            (Some(_), _) => DeliveryState::Partial,
            (None, Some(Pieces { unknown: 1.., .. })) => DeliveryState::Unknown,
            (None, Some(Pieces { under_way: 1.., .. })) => DeliveryState::UnderWay,
            (None, Some(pieces)) if pieces.failed + pieces.unsent > 0 => DeliveryState::Partial,
            (None, _) => DeliveryState::Delivered,
        }
    }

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

    use super::*;
    use crate::file_set::{SetFile, Turn};

    const MAY_HAVE_ARRIVED: [Status; 3] = [Status::Delivering, Status::OutcomeUnknown, Status::Completed];

    const fn job(status: Status) -> JobFacts {
        JobFacts {
            id: Uuid::nil(),
            status,
            has_found_the_file: false,
            awaits_automatic_retry: false,
            is_contradicted: false,
            may_have_lost_a_retry: false,
        }
    }

    fn state(status: Status, other_files: OtherFiles) -> DeliveryState {
        let facts = DeliveryFacts { jobs: vec![job(status)], other_files, ..DeliveryFacts::default() };
        assert_eq!(facts.allows_new_job(false), facts.state() == DeliveryState::NotDelivered);
        assert_eq!(facts.allows_new_job(true), facts.allows_new_job(false), "a refusal covers only the key's own file");
        facts.state()
    }

    /// Each job that can occur, with whether the partner can have its file and whether it can still send one.
    fn jobs() -> Vec<(JobFacts, bool, bool)> {
        let failed = job(Status::Failed);
        let plain =
            Status::ALL.iter().map(|status| (job(*status), MAY_HAVE_ARRIVED.contains(status), !status.is_terminal()));
        plain
            .chain([
                (JobFacts { has_found_the_file: true, ..failed }, true, false),
                (JobFacts { is_contradicted: true, ..failed }, true, false),
                (JobFacts { may_have_lost_a_retry: true, ..failed }, true, false),
                (JobFacts { may_have_lost_a_retry: true, ..job(Status::Canceled) }, true, false),
                (JobFacts { awaits_automatic_retry: true, ..failed }, false, true),
            ])
            .collect()
    }

    #[test]
    fn a_key_is_not_delivered_and_allows_a_new_job_exactly_if_no_job_can_have_sent_its_file_or_still_will() {
        for (original, retry) in jobs().into_iter().flat_map(|one| jobs().into_iter().map(move |other| (one, other))) {
            let facts = DeliveryFacts { jobs: vec![retry.0, original.0], ..DeliveryFacts::default() };
            let (may_have_arrived, may_be_sent) = (original.1 || retry.1, original.2 || retry.2);
            let is_safe_to_repeat = !may_have_arrived && !may_be_sent;
            assert_eq!(facts.state() == DeliveryState::NotDelivered, is_safe_to_repeat, "{facts:?}");
            assert_eq!(facts.allows_new_job(false), is_safe_to_repeat, "{facts:?}");
            assert!(!(may_be_sent && facts.allows_new_job(true)), "{facts:?}");
        }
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
                let shown = state(status, OtherFiles { set: Some(set(statuses, place)), ..OtherFiles::default() });
                let is_safe_to_repeat = status.is_terminal() && !can_reach_the_partner;
                assert_eq!(shown == DeliveryState::NotDelivered, is_safe_to_repeat, "file {place} of {statuses:?}");
                let has_all = if place == 3 { statuses == [Status::Completed; 3] } else { status == Status::Completed };
                assert_eq!(shown == DeliveryState::Delivered, has_all, "file {place} of {statuses:?}");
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
        let after_completion =
            [run(1, 0, 0), run(1, 1, 0), run(1, 0, 1)].map(|others| state(Status::Completed, others));
        assert_eq!(after_completion, [DeliveryState::Partial, DeliveryState::Unknown, DeliveryState::UnderWay]);
        for ended in [Status::Failed, Status::Canceled, Status::Rejected, Status::Stopped] {
            assert_eq!(state(ended, run(0, 0, 0)), DeliveryState::NotDelivered);
            for others in [run(1, 0, 0), run(0, 1, 0), run(0, 0, 1)] {
                let case = format!("{ended} with {others:?}");
                assert_eq!(state(ended, others), DeliveryState::Partial, "{case}");
            }
        }
    }
}
