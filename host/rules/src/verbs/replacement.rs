//! Decides whether a file can get a replacement: a new job under the same delivery key.

use super::facts::{File, FoundFile};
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
        (is_possible && facts.has_later_copy, Obstacle::CopyCounts),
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
