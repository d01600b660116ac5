//! What people and programs ask of a job: creation, edits, cancellation, and reading it.

pub mod circumstances;
pub mod create;
pub mod create_once;
pub mod edit_terms;
pub mod find_job;
pub mod list_jobs;
pub mod request_cancellation;
