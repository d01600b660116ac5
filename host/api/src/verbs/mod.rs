//! The five verbs: retry, resend, settle, give up and resume.
//!
//! Each is one request that reads the facts, makes a plan, and then shows it or carries it out. Each step of a plan has
//! its own entry in the audit, under the name of the narrower request that does the same.

pub(crate) mod execution;
mod give_up;
mod resume;
mod send;
mod settle;
mod write_off;

pub use execution::Performed;
pub use give_up::GiveUp;
pub use resume::Resume;
pub use send::{Resend, Retry};
pub use settle::Settle;
