//! The facts that policy and explanations need about a job besides its own row: its times, file, size, approval and
//! set, its position in the delivery order, and its wait for a name.

use serde::Deserialize;
use time::OffsetDateTime;

use super::name_wait::{JobAhead, NameWait};
use crate::export_size::SmallExport;
use crate::file_set::FileSet;
use crate::job::facts::Sha256;
use crate::keeping::{FirstDelivery, KeepingRules, KeptFile, Resend, Upload};
use crate::pieces::{Pieces, RunStep};
use crate::refusal::{ApproverRefusal, UnapprovedFile};
use crate::rows::RowConditions;
use crate::zone::Zone;

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Conditions {
    /// By the database's clock.
    #[serde(with = "time::serde::rfc3339")]
    pub now: OffsetDateTime,
    #[serde(default, with = "time::serde::rfc3339::option")]
    pub not_after: Option<OffsetDateTime>,
    #[serde(default, with = "time::serde::rfc3339::option")]
    pub deadline: Option<OffsetDateTime>,
    #[serde(default)]
    pub deadline_missed: bool,
    /// The destination is paused because its server has asked for that.
    #[serde(default)]
    pub is_asked_to_wait: bool,
    pub rows: Option<u64>,
    pub upload: Option<Upload>,
    pub small: Option<SmallExport>,
    /// The last year of the destination's calendar, if the job waits because it needs a later working day.
    pub calendar_ends_with: Option<i32>,
    pub serial: Option<i64>,
    /// The last number that its destination has used. Present only for a delivered job with a number.
    pub last_serial: Option<i64>,
    pub released_by: Option<String>,
    pub order: Option<Order>,
    /// The active rules for keeping files.
    #[serde(default)]
    pub keeping: KeepingRules,
    pub kept: Option<KeptFile>,
    /// The bundle that has built the kept file, with its signers.
    pub built_by: Option<String>,
    /// Present if a job of the delivery was canceled.
    pub unapproved_file: Option<UnapprovedFile>,
    /// The reference by which the partner's answers name the file, such as a message id.
    pub reference: Option<String>,
    /// What an API has replied about the job. Policy does not get it.
    #[serde(default)]
    pub reply_fields: crate::api::ReplyFields,
    /// An answer of that API about the job, which needs a person.
    pub open_result: Option<uuid::Uuid>,
    /// Why the result of the job's import is unknown, until a person has recorded it.
    pub unknown_result: Option<String>,
    /// The partner's text, if the import has failed and the partner has kept nothing.
    pub refused_result: Option<String>,
    /// What an approval of the kept file names. For the job of a set, it covers all files.
    pub checksum_to_approve: Option<Sha256>,
    /// A replacement would send a kept file. This is known only once the job has passed cutoff 2 or has ended.
    #[serde(default)]
    pub replacement_has_file: bool,
    pub resends: Option<FirstDelivery>,
    #[serde(default)]
    pub resent_by: Vec<Resend>,
    pub set: Option<FileSet>,
    /// Present once the job has built pieces.
    pub pieces: Option<Box<Pieces>>,
    /// The run that has built this job's file.
    pub piece_of: Option<uuid::Uuid>,
    /// It is empty unless a query of the destination has a `row_key`.
    #[serde(default)]
    pub keyed: RowConditions,
    /// Only a queued job has one. For the job of a set, it is that of the file that is to be sent next.
    pub name_wait: Option<NameWait>,
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Order {
    pub serial_held: bool,
    /// Its key has ended without a delivery, and later jobs wait for it.
    pub holds_up: bool,
    pub ahead: Option<JobAhead>,
}

impl Conditions {
    pub fn too_late(&self) -> Option<String> {
        let latest = self.not_after.filter(|latest| *latest < self.now)?;
        Some(format!("The job expired: it had to be sent by {}.", Zone::default().at(latest).strftime("%F %TZ")))
    }

    /// The job before this one in the delivery order, or else the failed one that must use its file name first.
    pub fn job_ahead(&self) -> Option<&JobAhead> {
        let in_order = self.order.as_ref().and_then(|order| order.ahead.as_ref());
        in_order.or_else(|| self.name_wait.as_ref()?.failed_ahead())
    }

    pub fn unapproved(&self) -> Option<&SmallExport> {
        self.small.as_ref().filter(|small| small.approved_by.is_none())
    }

    /// Why the delivery cannot be retried, whatever its state.
    pub fn bars_replacement(&self) -> Option<String> {
        let released = self
            .released_by
            .as_ref()
            .map(|who| format!("The job cannot be retried, because {who} let later jobs go ahead without it."));
        let why = if self.must_be_rebuilt() {
            None
        } else if self.set.as_ref().is_some_and(FileSet::has_ended) {
            Some("The job cannot be retried, because its set of files has ended.")
        } else if self.replacement_has_file {
            None
        } else if self.piece_of.is_some() {
            Some("This piece can no longer be sent as it was built, so it cannot be retried.")
        } else if self.cannot_be_built() {
            Some(
                "The job cannot be retried, because its file is no longer stored, or because rows of this delivery \
                 have since been passed on to another file.",
            )
        } else {
            let removed = self.upload.as_ref().filter(|upload| upload.removed);
            removed.map(|_| "The job cannot be retried, because its uploaded file is no longer stored.")
        };
        released.or(why.map(str::to_owned))
    }

    /// The kept file that the job must send, in place of building one.
    pub fn fixed_file(&self) -> Option<&KeptFile> {
        self.kept.as_ref().filter(|kept| kept.is_fixed)
    }

    /// True of a resend, a piece and the files of a set, which must be the bytes that were built before.
    pub fn cannot_be_built(&self) -> bool {
        self.resends.is_some() || (self.set.is_some() && !self.must_be_rebuilt()) || self.piece_of.is_some()
    }

    /// True if the delivery's last file or set was not approved, so that a retry builds a new one.
    pub fn must_be_rebuilt(&self) -> bool {
        self.unapproved_file.as_ref().is_some_and(|file| file.must_be_rebuilt)
    }

    /// The latest refusal by an approver among the jobs of the delivery.
    pub fn refusal(&self) -> Option<&ApproverRefusal> {
        self.unapproved_file.as_ref()?.refusal.as_ref()
    }

    /// The pieces of a run that has nothing to build, and so is not claimed.
    pub fn awaited_pieces(&self) -> Option<&Pieces> {
        self.pieces.as_deref().filter(|pieces| pieces.next != Some(RunStep::Build))
    }

    /// The kept file, if it must not be sent before a person has approved it.
    pub fn file_to_approve(&self) -> Option<&KeptFile> {
        self.kept.as_ref().filter(|kept| kept.awaits_approval)
    }
}
