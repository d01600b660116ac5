//! What can be said about jobs and partners, and what can be done with them: the same for every front end.
//!
//! An operation takes a pool under the login that may do it, and the tenant on whose behalf it acts. Another tenant's
//! job or destination looks like a missing one. It answers with a value or with a [`Refusal`], and prints nothing.
//! [`bundles`] and [`database`] are about the installation as a whole, and so have no tenant.
//!
//! What a person can do next is an [`Action`]. A [`Message`] refers to actions and inputs by type, so that a terminal
//! can show a command where a page shows a button. [`command_line`] is the terminal's notation, [`http`] the API's.

mod action;
pub mod answers;
pub mod audit;
pub mod bundles;
pub mod command_line;
pub mod csv;
pub mod database;
pub mod destination_profile;
pub mod destinations;
pub mod doctor;
mod error;
pub mod explain;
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
