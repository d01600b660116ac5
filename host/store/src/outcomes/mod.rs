//! Settling an unknown outcome, and correcting a recorded one.

pub mod correct;
pub mod decision;
pub mod evidence_kind;
pub mod reconcile;
pub mod reconcile_by_hand;
