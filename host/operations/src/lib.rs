//! Queries and actions on jobs and partners, shared by the command line, the API and the console.
//!
//! An operation takes a connection pool for the database role that it needs, and the tenant that it acts for. Another
//! tenant's job or destination is reported as not found. Operations return a value or a [`Refusal`], and print nothing.
//! [`bundles`] and [`database`] cover the whole installation, so they take no tenant.
//!
//! An [`Action`] is a step that the user can take next. A [`Message`] refers to actions and inputs by type, so that a
//! terminal can show a command where a page shows a button. [`command_line`] renders them for the terminal, and
//! [`http`] for the API.

mod action;
pub mod answers;
pub mod audit;
pub mod bundles;
pub mod command_line;
pub mod csv;
pub mod database;
pub mod decisions;
pub mod destination_profile;
pub mod destinations;
pub mod doctor;
mod error;
pub mod explain;
pub mod figures;
pub mod http;
pub mod ids;
mod job_parameters;
pub mod jobs;
mod ledger_change;
mod message;
pub mod owed;
pub mod partners;
pub mod plan;
pub mod query_checker;
pub mod recover;
mod refused_changes;
pub mod retirement;
pub mod row_words;
pub mod rows;
pub mod schedules;
pub mod server_check;
pub mod standing;
pub mod statement;
pub mod tenants;
pub mod times;
pub mod titles;
mod unserved;
pub mod verbs;
mod waiting;
pub mod words;

pub use action::{Action, Input, JobRef, Outcome};
pub use error::{OperationError, Refusal, RefusalKind};
pub use message::{Message, Segment};
