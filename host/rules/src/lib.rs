//! The rules: pure decisions, without input or output, clock or runtime.

pub mod database_url;
pub mod job;
pub mod policy;
