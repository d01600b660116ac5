//! Files that jobs have built and that are stored: keeping them, approving or refusing them, sending them again and removing them.
//! Their content is in [`crate::uploads`]. What is known about one is part of its job's conditions.

mod approve;
mod keep;
mod outcome;
mod refuse;
mod remove;
mod resend;

pub use approve::{Approval, approve};
pub use keep::{
    EarlierContent, FileOfLastSet, Keeping, KeptOutcome, StoredFile, files_of_last_set, keep, note_content,
    require_new_approval,
};
pub use refuse::{RefusedJob, compare_with_refused, refuse, refused_before};
pub use remove::{Removal, remove};
pub use resend::{NewResend, ResendOutcome, create_resend};
