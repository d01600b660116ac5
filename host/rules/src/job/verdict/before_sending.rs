//! Decides whether an attempt may send its file, given what the partner's server has under the final name.

use super::facts::Compared;
use crate::job::status::FailureReason;

/// Whether and how an attempt may send its file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[must_use]
pub enum SendDecision {
    /// Send, and publish with a form that refuses an existing name.
    Go,
    /// Send, and publish with the overwriting form.
    GoOver,
    /// Send nothing: the name is taken.
    FinalNameOccupied,
    /// Send nothing: the original of this replacement delivered after all.
    OriginalDelivered,
    /// Send nothing: it is unknown what is under the name. This proves nothing, and another attempt may find out.
    CannotTell,
}

/// Whether the job is an original or a replacement.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Intent {
    Original,
    /// `overwrite_agreed`: its row records the partner's agreement.
    Replacement {
        overwrite_agreed: bool,
    },
}

/// What the host observed at the final name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum FinalNameState {
    Absent,
    Present,
    NotVisible,
    Unknown,
}

/// How the file there compares with one that we know.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Likeness {
    pub size: Compared,
    pub checksum: Compared,
}

/// Everything that a [`SendDecision`] rests on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[expect(clippy::struct_excessive_bools, reason = "each is one recorded fact or one word of a contract")]
pub struct BeforeFacts {
    pub standing: FinalNameState,
    pub intent: Intent,
    /// The partner has accepted the original, in an acknowledgment that was matched to it.
    pub original_acknowledged: bool,
    /// The comparison with the original's expected file, or `Likeness::NOTHING` if there is none.
    pub like_original: Likeness,
    /// The comparison with the file that we delivered last under a reused name, or `Likeness::NOTHING` if there is
    /// none.
    pub like_last: Likeness,
    /// The contract allows overwriting the file that we delivered last.
    pub overwrites_last: bool,
    pub name_and_size_identify: bool,
    pub listing_hidden: bool,
}

impl Likeness {
    /// For a file that there is nothing to compare with.
    pub const NOTHING: Self = Self { size: Compared::NotShown, checksum: Compared::NotShown };

    /// True if it is that file: by checksum, or by name and size where the contract makes these enough.
    pub const fn identifies(self, name_and_size_identify: bool) -> bool {
        match (self.size, self.checksum) {
            (Compared::Same | Compared::NotShown, Compared::Same) => true,
            (Compared::Same, Compared::NotShown) => name_and_size_identify,
            (Compared::Different, _) | (_, Compared::Different) | (Compared::NotShown, Compared::NotShown) => false,
        }
    }
}

/// Decides whether an attempt may send.
///
/// An acknowledgment of the original stops its replacement, whatever is or is not under the name: the partner has the
/// delivery, and we would be sending it twice. A file that looks like both the original's and the one delivered last is
/// identified as neither.
pub const fn before_sending(facts: &BeforeFacts) -> SendDecision {
    if matches!(facts.intent, Intent::Replacement { .. }) && facts.original_acknowledged {
        return SendDecision::OriginalDelivered;
    }
    match facts.standing {
        FinalNameState::Absent => SendDecision::Go,
        FinalNameState::NotVisible if facts.listing_hidden => SendDecision::Go,
        FinalNameState::NotVisible | FinalNameState::Unknown => SendDecision::CannotTell,
        FinalNameState::Present => occupied(facts),
    }
}

const fn occupied(facts: &BeforeFacts) -> SendDecision {
    let is_last = facts.like_last.identifies(facts.name_and_size_identify);
    match facts.intent {
        Intent::Original if is_last && facts.overwrites_last => SendDecision::GoOver,
        Intent::Original => SendDecision::FinalNameOccupied,
        Intent::Replacement { overwrite_agreed } => {
            let is_originals = facts.like_original.identifies(facts.name_and_size_identify);
            if is_originals && !is_last {
                SendDecision::OriginalDelivered
            } else if overwrite_agreed || (is_last && !is_originals && facts.overwrites_last) {
                SendDecision::GoOver
            } else {
                SendDecision::FinalNameOccupied
            }
        }
    }
}

impl SendDecision {
    /// The stable code.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Go => "go",
            Self::GoOver => "go_over",
            Self::FinalNameOccupied => "final_name_occupied",
            Self::OriginalDelivered => "original_delivered",
            Self::CannotTell => "cannot_tell",
        }
    }

    /// The decision in plain words.
    pub const fn sentence(self) -> &'static str {
        match self {
            Self::Go => "The final name is free.",
            Self::GoOver => "A file with the final name already exists, and the contract allows overwriting it.",
            Self::FinalNameOccupied => {
                "A file with the final name already exists and must not be overwritten; nothing was sent."
            }
            Self::OriginalDelivered => {
                "The original was delivered after all; nothing was sent. Correct the original job's outcome."
            }
            Self::CannotTell => "The host could not determine whether the final name is free; nothing was sent.",
        }
    }

    /// The failure with which this decision ends an attempt after cutoff 2, if any.
    pub const fn failure(self) -> Option<FailureReason> {
        match self {
            Self::Go | Self::GoOver => None,
            Self::FinalNameOccupied => Some(FailureReason::FinalNameOccupied),
            Self::OriginalDelivered => Some(FailureReason::OriginalDelivered),
            // The publish was never sent. Before cutoff 2 the worker releases the job instead.
            Self::CannotTell => Some(FailureReason::NotDelivered),
        }
    }
}

/// Short, because the golden table prints it often: `size/checksum`.
impl std::fmt::Debug for Likeness {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?}/{:?}", self.size, self.checksum)
    }
}
