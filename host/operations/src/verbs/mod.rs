//! Describes the plan of a verb (retry, resend, settle, give up or resume).
//!
//! `explain::Record::facts` reads the facts, `waybill_rules::verbs` makes the plan, and `waybill_api` carries it out.

pub(crate) mod refusal;
pub mod wording;

pub use refusal::refusal;
