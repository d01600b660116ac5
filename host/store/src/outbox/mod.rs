//! The transactional outbox. Wake-ups and events are written to it together with the change that causes them, and a
//! dispatcher then claims and publishes them.

pub mod claim_outbox;
pub mod complete_outbox;
pub mod dead_letters;
pub mod outbox_answer;
pub mod set_back_outbox;
