//! Describes the plan of a verb (retry, resend, settle, give up or resume), and makes the recommendation that rests on
//! it.
//!
//! `explain::Record::facts` reads the facts, `waybill_rules::verbs` makes the plan, and `waybill_api` carries it out.

mod advice;
pub mod wording;

pub use advice::explain;
