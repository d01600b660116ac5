//! What surrounds the plan of a verb: its words, the recommendation that rests on it, and the one step that no other request takes.
//!
//! `explain::Record::facts` reads the facts, `waybill_rules::verbs` makes the plan, and `waybill_api` carries it out.

mod advice;
mod rebuild;
pub mod wording;

pub use advice::explain;
pub use rebuild::{build_for_approval, key_for_approval};
