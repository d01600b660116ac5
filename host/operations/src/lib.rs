//! Queries and actions on jobs and partners, shared by the command line, the API and the console.
//!
//! An operation takes a connection pool for the database role that it needs, and the tenant that it acts for. Another
//! tenant's job or destination is reported as not found. Operations return a value or a [`Refusal`], and print nothing.
//! [`bundles`] and [`recover`] cover the whole installation, so they take no tenant.
//!
//! An [`Action`] is a step that the user can take next. A [`Message`] refers to actions and inputs by type, so that a
//! terminal can show a command where a page shows a button. [`actions`] renders them for the terminal and
//! for the API.

pub mod actions;
pub mod answers;
pub mod attention;
pub mod audit;
pub mod bundles;
pub mod destinations;
pub mod doctor;
mod error;
pub mod explain;
pub mod jobs;
pub mod partners;
pub mod plan;
pub mod recover;
pub mod rows;
pub mod server_check;
pub mod statement;
pub mod tenants;
pub mod text;
pub mod verbs;

pub use actions::action::{Action, Input, JobRef, Outcome};
pub use actions::message::{Message, Segment};
pub use error::{OperationError, Refusal, RefusalKind};
