//! Plans the verbs: the commands retry, resend, settle, give up and resume. Each is a pure function from facts to a
//! [`Plan`].
//!
//! A file, a set and a run are all treated as a list of files, so a verb means the same for each. The dry run, the
//! console's dialog and the execution use the same plan. Only the guards in the database can refuse a step after that.

mod closing;
mod deliveries;
mod facts;
mod give_up;
mod plan;
mod replacement;
mod resume;
mod rows;
#[cfg(test)]
mod tests;

pub use closing::{Closing, Refusal, RowsDecision};
pub use deliveries::{
    Copying, copy, obstacle_to_marking, obstacle_to_settling, replace_missing, resend_rows, retry, retry_rows, settle,
    write_off_rows,
};
pub use facts::{Arrival, Delivery, Ending, File, FoundFile, Marking, Replacing, Settling, Stakes};
pub use give_up::{GiveUp, GivingUpAs, give_up, give_up_as_one};
pub use plan::{Effect, LeftOut, Obstacle, Plan, Refused, Step};
pub use replacement::{Overwrite, Statements, obstacle_to_replacing};
pub use resume::{Destination, Statement, Waits, resume};
pub use rows::{Rows, Sum};
