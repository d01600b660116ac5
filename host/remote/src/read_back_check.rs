//! What a check found out about reading files back, and what follows from it for a bundle.
//!
//! The result travels in the words of [`ServerVisibility::reads_back`], which are stored with the check.

use crate::check::ServerVisibility;
use crate::findings::{Finding, Standing};
use crate::prove::Proof;

/// What the check saw at a server that removes or moves a file once it is read.
pub(crate) const TAKEN_BY_READING: &str = "the server removes or moves a file once it is read";
/// What it saw at a server that leaves the file.
pub(crate) const STAYS_AFTER_READING: &str = "the bytes are those that were written, and the file stays";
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

/// The contradiction between such a server and a bundle that reads files of up to `read_back_bytes` back.
pub fn contradicts_read_back(seen: &ServerVisibility, read_back_bytes: u64) -> Option<Finding> {
    (reading_takes_files(seen) && read_back_bytes > 0).then(|| Finding {
        about: "read_back_mib".to_owned(),
        stands: Standing::Contradicts,
        sentence: format!("{TAKEN_BY_READING}, so reading a delivery back would use up the partner's only download"),
        next: Some(waybill_rules::job::read_back::REMEDY.to_owned()),
    })
}
