//! Decides whether a file can get a replacement: a new job under the same delivery key.

use uuid::Uuid;

use super::facts::File;
use super::plan::Obstacle;

/// What a person states or asks for with a replacement.
#[derive(Debug, Clone, Copy, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent options")]
pub struct Statements {
    pub overwrite: Overwrite,
    /// The partner has removed the file that was last seen under the final name.
    pub file_removed: bool,
    /// There must be no risk for a person to consider.
    pub only_if_unsent: bool,
    /// No job of the key may have an unknown outcome.
    pub only_if_settled: bool,
    /// The file is built again, even if it is stored.
    pub builds_anew: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Overwrite {
    #[default]
    NotAgreed,
    Agreed,
    /// The partner has agreed, but their server cannot replace a file atomically.
    Unsupported,
}

/// The facts about a file's delivery key that a replacement depends on.
#[derive(Debug, Clone, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct Replacing {
    /// The key's first job, which every replacement names.
    pub original: Uuid,
    /// The state of that job allows a replacement.
    pub accepts_retry: bool,
    /// A replacement is under way, has delivered the file or may have, or has found it at the partner.
    pub has_active_retry: bool,
    pub has_unknown_job: bool,
    /// The partner has accepted a part of the file of one of its jobs.
    pub is_partly_accepted: bool,
    /// It is a failed job that is not a piece.
    pub is_single_failure: bool,
    /// It is a run that has built its pieces, and so has no file.
    pub has_only_pieces: bool,
    /// It is a resend, and a later resend has delivered the same file.
    pub is_superseded: bool,
    /// It must be the bytes that were built before, as for a resend, a piece and the files of a set.
    pub cannot_be_built: bool,
    /// Later jobs have passed it, its set has ended, or its file is gone.
    pub is_barred: bool,
    /// The same, if a stored file is not used.
    pub is_barred_if_rebuilt: bool,
    /// The file may have arrived, a newer one has its name, or the delivery was canceled or is too late.
    pub has_risk: bool,
    /// What the last check found under its name. It is `None` for a file that a person has adopted, and for the occupied
    /// name of a file of a set, which its replacement checks again.
    pub found: Option<FoundFile>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FoundFile {
    Ours,
    PossiblyOurs,
    Another,
}

impl Statements {
    /// The statements of a person who has met every precondition that a step can name.
    pub const PREPARED: Self = Self {
        overwrite: Overwrite::NotAgreed,
        file_removed: true,
        only_if_unsent: false,
        only_if_settled: true,
        builds_anew: false,
    };

    /// True if the partner must have removed this file. One that was not shown to be ours can be overwritten, if that is agreed.
    fn need_removal_of(self, found: FoundFile) -> bool {
        found == FoundFile::Ours || self.overwrite == Overwrite::NotAgreed
    }
}

/// Why the file gets no replacement with these statements.
pub fn obstacle_to_replacing(file: &File, stated: Statements) -> Option<Obstacle> {
    let facts = &file.replacing;
    let is_possible = facts.accepts_retry && !facts.has_active_retry;
    let is_in_the_way = facts.found.is_some_and(|found| stated.need_removal_of(found)) && !stated.file_removed;
    let reasons = [
        (facts.has_only_pieces, Obstacle::HasPieces),
        (file.ending.is_purged, Obstacle::Purged),
        (facts.is_partly_accepted, Obstacle::PartlyAccepted),
        (stated.only_if_settled && facts.has_unknown_job, Obstacle::OutcomeUnknown),
        (stated.builds_anew && facts.cannot_be_built, Obstacle::CannotBeRebuilt),
        (facts.is_barred || (stated.builds_anew && facts.is_barred_if_rebuilt), Obstacle::Barred),
        (stated.only_if_unsent && facts.has_risk, Obstacle::NeedsDecision),
        (is_possible && stated.overwrite == Overwrite::Unsupported, Obstacle::CannotOverwrite),
        (is_possible && is_in_the_way, Obstacle::FileStillThere),
        (!facts.accepts_retry, Obstacle::NotFailed),
        (facts.has_active_retry, Obstacle::SlotTaken),
    ];
    Obstacle::first_of(reasons)
}

/// True if a plan includes a replacement of the file. A single failure is always included, so that it gets its own refusal.
pub(super) fn is_candidate(file: &File) -> bool {
    let any_outcome = Statements { only_if_settled: false, ..Statements::PREPARED };
    file.replacing.is_single_failure
        || (!file.replacing.is_superseded && obstacle_to_replacing(file, any_outcome).is_none())
}
