//! Queries and decisions about the ledger of rows. The store's type for one query's ledger is called `Record`.
//!
//! The values of keys are the users' data. The database gets their digests, and the values only of some owed rows.

mod balance;
mod find;
mod history;
mod key_file;
mod keys;
mod look_up;
mod missed;
mod problem_table;
mod problems;
mod records;
mod refused;
mod release;
mod selection;
mod skip;
mod story;

pub use balance::{BalancedRows, Balancer, balance};
pub use find::{FoundRow, MOST_FOUND, RowSearch, find};
pub use history::{RowEvent, RowState};
pub use key_file::{MOST_KEY_BYTES, MOST_KEYS};
pub use keys::digests_in_file;
pub(crate) use keys::{SPELLING, named_rows};
pub use look_up::look_up;
pub use missed::{MissedRows, decide_balanced};
pub use problem_table::{ProblemLine, ProblemTable};
pub use problems::{ProblemRows, current_values, duplicates_in};
pub use records::{ConfirmRequest, await_journal, check_answer, confirm, record_in_force};
pub use release::{ReleaseRequest, ReleasedRows, release};
pub use selection::Selection;
pub use skip::{SkipRequest, SkippedRows, skip};
pub use story::{NextStep, StoryEntry, StoryKind};
pub use waybill_rows::{NamedKeys, RowValues};
