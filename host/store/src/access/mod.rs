//! Who may ask, and what was asked: tokens, the audit, and requests that are repeated or passed on.

pub mod audit;
pub mod decisions;
pub mod idempotency;
pub mod tokens;
pub mod worker_requests;
