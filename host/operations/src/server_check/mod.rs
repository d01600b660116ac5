//! Compares a destination's server with its contract, by a new server check or by the recorded one.

mod answers;
mod keys;
mod queries;
mod recorded;
mod run;
mod text;

pub(crate) use queries::row_key_error;
pub use recorded::{CheckSummary, findings_text};
pub(crate) use recorded::{agreeing_check, cannot_overwrite, limits_of, summarize};
pub use run::{CheckReport, check, check_unrecorded, not_asked};
pub use text::in_words;
