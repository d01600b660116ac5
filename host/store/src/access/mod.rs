//! Stores who may make requests, and which were made: tokens, the audit log, idempotency keys and requests to workers.

pub mod audit;
pub mod decisions;
pub mod idempotency;
pub mod tokens;
pub mod worker_requests;
