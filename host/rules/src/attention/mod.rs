//! The kinds of things that need attention, and how Waybill treats each.
//!
//! The status, the doctor, snoozes and notifications all ask [`AttentionKind::treatment`]. Where a view needs the codes
//! as literals, `tests/suite/functions/attention.rs` compares them with this module.

mod kind;
mod treatment;

pub use kind::AttentionKind;
pub use treatment::{Announcement, Impact, Snooze, Source, Treatment};
