//! What people see of the partners' answers, and decide about them.
//!
//! The keys of rows and the partner's reasons are content. Nothing here checks a role or writes the audit: the API does both
//! before content is read.

mod decide;
mod folder;
mod read;

pub use decide::{TieRequest, dismiss, fetch_now, tie};
pub use folder::AnswerFolder;
pub use read::{AnswerDetails, AnswersOfJob, download, of_job, refused_rows, show};
pub use read::{part_in_words, result_of_part, state_in_words, verdict_in_words};
