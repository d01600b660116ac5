//! The rules: pure decisions, without input or output, clock or runtime.

pub mod access;
pub mod counting;
pub mod expected;
pub mod export_size;
pub mod file_set;
pub mod job;
pub mod keeping;
pub mod policy;
pub mod rows;
pub mod schedule;
pub mod schedule_warnings;
pub mod shown;
pub mod text;
pub mod zone;
