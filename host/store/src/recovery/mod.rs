//! Recovers jobs whose worker has died or stalled: finds attempts with an expired lease, and takes them over.

pub mod find_expired;
pub mod take_over;
