//! The record of which rows have left. Its rules are functions of the schema, because builds on all hosts share it.

pub mod decisions;
pub mod of_job;
pub mod preview;
pub mod records;
mod take;

pub use take::{AskedQuery, Beginning, BegunQuery, NewBatches, Taker, abandon_skip, begin, finish, note_file, take};
