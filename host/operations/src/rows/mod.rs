//! What people ask of the record of rows, and decide about it.
//!
//! The values of keys are the users' data. They appear in answers only, and the database gets their digests.

mod find;
mod keys;
mod records;
mod refused;
mod release;
mod skip;

pub use find::{FoundRow, RowEvent, RowState, find};
pub use keys::{MOST_KEY_BYTES, MOST_KEYS, digests_in_file};
pub use records::{confirm, record_in_force};
pub use release::{ReleaseRequest, ReleasedRows, release};
pub use skip::{SkipRequest, SkippedRows, skip};
