//! Connects the ledger in the database to the filter that keeps already sent rows out of a file.
//!
//! The filter is in `waybill-plugin`, which has no access to the ledger, and the ledger's rules are in the schema.
//! Building a file and skipping rows reserve rows in the same way.

mod asked;
mod balance;
mod comparison;
mod notes;
mod periods;
mod previewed;
mod repeats;
mod skip;
mod taken;
mod values;

pub use balance::{Balance, BalancedQuery};
pub use notes::{lag_in_words, source_notes};
pub use previewed::PreviewedRows;
pub use repeats::{RepeatSearch, Repeats};
pub use skip::{NamedKeys, Skip, SkipCounts, SkipError};
pub use taken::{RowsError, TakenRows};
pub use values::RowValues;
