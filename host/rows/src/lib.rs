//! Joins the filter that withholds rows from a builder with the record of rows in the database.
//!
//! The filter is in `waybill-plugin`, which knows no database, and the record's rules are in the schema. A job's build
//! and a person's skip take rows in the same way.

mod asked;
mod balance;
mod notes;
mod previewed;
mod repeats;
mod skip;
mod taken;

pub use balance::{Balance, BalancedQuery};
pub use notes::{lag_in_words, source_notes};
pub use previewed::PreviewedRows;
pub use repeats::{RepeatSearch, Repeats};
pub use skip::{NamedKeys, Skip, SkipCounts, SkipError, loose_spelling};
pub use taken::{RowsError, TakenRows};
