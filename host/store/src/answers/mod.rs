//! The partner's answers: fetching them, recording what a reader finds, and what people read and decide.

pub mod adding;
pub mod api_results;
pub mod decisions;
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
pub use standing::{JobStanding, standing_of_job};
