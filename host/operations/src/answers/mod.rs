//! What people see of the partners' answers, and decide about them.
//!
//! The keys of rows and the partner's reasons are content. Nothing here checks a role or writes the audit: the API does both
//! before content is read.

mod add;
mod decide;
mod folder;
mod read;
pub mod standing;
mod wording;

pub use add::{AddedAnswer, AnswerAddition, StatedAnswer};
pub use decide::{TieRequest, dismiss, fetch_now, tie};
pub use folder::{AnswerFolder, AnswerReader};
pub use read::{AnswerDetails, AnswersOfJob, download, first_lines, notices, of_job, show};
pub(crate) use wording::doubts_about;
pub use wording::{notice_in_words, part_in_words, result_of_part, state_in_words, verdict_in_words};
