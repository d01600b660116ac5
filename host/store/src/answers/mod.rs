//! The statements about a partner's answers: fetching them, storing what a reader plugin finds in them, showing them to
//! people, and recording people's decisions. The SQL functions that they call are in `sql/answers/` and
//! `sql/verdicts/`.

pub mod adding;
pub mod api_results;
pub mod decisions;
pub mod downloads;
pub mod fetching;
pub mod mentions;
pub mod notices;
pub mod read;
pub mod reading;
mod references;
mod standing;
pub mod summaries;
pub mod verdicts;

pub use references::record_reference;
pub use standing::{JobAnswerResult, standing_of_job};
