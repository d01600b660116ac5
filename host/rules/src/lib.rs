//! The rules: pure decisions, without input or output, clock or runtime.

pub mod job;
pub mod policy;
