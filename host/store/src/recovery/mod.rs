//! Attempts whose lease has expired.

pub mod find_expired;
pub mod take_over;
