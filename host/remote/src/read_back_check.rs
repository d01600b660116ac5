//! What a check found out about reading files back, and what follows from it for a bundle.
//!
//! The result travels in the words of [`ServerVisibility::reads_back`], which are stored with the check.

use crate::check::{ServerVisibility, TAKEN_BY_READING};
use crate::prove::Proof;

/// What version 0.2.0 recorded for both, because it did not look after its read.
const NOT_LOOKED_AFTER_READING: &str = "the bytes are those that were written";

/// True if the check saw a scratch file vanish when it was read.
pub fn reading_takes_files(seen: &ServerVisibility) -> bool {
    seen.reads_back.seen == TAKEN_BY_READING
}

/// True of a check by version 0.2.0 whose own reads may have removed its scratch files, and so falsified it. Where an existing
/// name was refused, a file had been read twice.
pub fn is_outdated_check(proof: &Proof, seen: &ServerVisibility) -> bool {
    seen.reads_back.seen == NOT_LOOKED_AFTER_READING && !proof.create_refuses.shown
}
