//! Queries and decisions about the ledger of rows. The store's type for one query's ledger is called `Record`.
//!
//! The values of keys are the users' data. The database gets their digests, and the values only of some owed rows.

mod balance;
mod find;
mod history;
mod key_file;
mod keys;
pub(crate) mod ledger_change;
mod ledgers;
mod list;
mod list_filter;
mod listed_row;
mod look_up;
mod matching;
mod missed;
mod problems;
mod refused;
mod release;
mod selection;
mod skip;
mod story;
mod table;
mod values;

pub use balance::{BalancedRows, Balancer, balance};
pub use find::{FoundRow, RowSearch, find};
pub use history::{RowEvent, RowState};
pub use key_file::{MOST_KEY_BYTES, MOST_KEYS};
pub use keys::digests_in_file;
pub(crate) use keys::{SPELLING, named_rows};
pub use ledgers::{ConfirmRequest, active_ledger, await_journal, check_answer, confirm};
pub use list::{ListRequest, ReasonCount, RowList, RowOrder};
pub use list_filter::{RowFilter, STATES};
pub use listed_row::{ListedRow, RowOutcome};
pub use look_up::look_up;
pub use matching::MOST_LISTED;
pub use missed::{MissedRows, decide_balanced};
pub use problems::{ProblemRows, count_refusals_in};
pub use release::{ReleaseRequest, ReleasedRows, release};
pub use selection::{MOST_SELECTED, Selection};
pub use skip::{SkipRequest, SkippedRows, skip};
pub use story::{NextStep, StoryEntry, StoryKind};
pub use table::{RESTRICTED_VALUES, RowsTable, TableLine};
pub use values::CurrentValues;
pub use waybill_rows::{NamedKeys, RowValues};
