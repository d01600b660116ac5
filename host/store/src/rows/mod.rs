//! The record of which rows have left. Its rules are functions of the schema, because builds on all hosts share it.

pub mod balance;
pub mod change;
pub mod decisions;
pub mod first_file;
pub mod labels;
pub mod of_job;
pub mod owed;
pub mod preview;
pub mod records;
pub mod search;
mod take;

pub use take::{
    AskedQuery, Beginning, BegunQuery, NewBatches, Opening, Taker, abandon_skip, begin, finish, note_amounts,
    note_bad_rows, note_dropped_rows, note_file, note_latest_creation, note_rereads, note_sources, open, take,
};
