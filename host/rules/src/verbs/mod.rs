//! Plans the verbs: the commands retry, resend, settle, give up and resume. Each is a pure function from facts to a
//! [`Plan`].
//!
//! A file, a set and a run are all treated as a list of files, so a verb means the same for each. The dry run, the
//! console's dialog and the execution use the same plan. Each of its steps is a request, whose guards in the database
//! make the final decision.

mod deliveries;
mod facts;
mod plan;
mod resume;
mod rows;
#[cfg(test)]
mod tests;

pub use deliveries::{RowsChoice, give_up, resend, resend_rows, retry, retry_rows, settle, write_off_rows};
pub use facts::{Arrival, Delivery, File, Refusal, Stakes};
pub use plan::{Effect, LeftOut, Obstacle, Plan, Step};
pub use resume::{Destination, Statement, Waits, resume};
pub use rows::{Rows, Sum};
