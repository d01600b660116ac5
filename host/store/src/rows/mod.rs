//! The statements that read and write the ledger, Waybill's list of sent and owed rows. Its rules are SQL functions
//! (`sql/ledger/`, `sql/rows/`), because builds on all hosts share it.
//!
//! Each query with a row key has its own ledger.
//! A batch is the rows of one query in one build, skip or balance. Rows are passed as `keys`, the digests of
//! their row keys, and `digests`, the digests of their values.

pub mod balance;
pub mod change;
pub mod decisions;
pub mod figures;
pub mod first_file;
pub mod labels;
pub mod ledgers;
pub mod lists;
pub mod of_job;
pub mod owed;
pub mod preview;
pub mod search;
mod take;

pub use take::{
    AskedQuery, Beginning, BegunQuery, LowerBound, NewBatches, Opening, Taker, abandon_skip, begin, finish,
    note_amounts, note_bad_rows, note_dropped_rows, note_file, note_latest_creation, note_rereads, note_sources, open,
    take,
};
