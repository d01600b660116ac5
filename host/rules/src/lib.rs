//! The rules: pure decisions, without input or output, clock or runtime.

pub mod access;
pub mod job;
pub mod policy;
pub mod text;
