//! The outbox and its claims.

pub mod claim_outbox;
pub mod complete_outbox;
pub mod dead_letters;
pub mod outbox_answer;
pub mod set_back_outbox;
