//! The five verbs: retry, resend, settle, give up and resume.
//!
//! Each is one request that reads the facts, makes a plan, and then shows it or carries it out. A step of a plan is one
//! of the narrower requests, with its own guards and its own entry in the audit.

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
