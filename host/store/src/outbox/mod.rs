//! The outbox and its claims.

pub mod claim_outbox;
pub mod complete_outbox;
pub mod dead_letters;
pub mod fail_outbox;
pub mod outbox_answer;
