//! Everything that can be asked of an installation, as requests with typed answers.
//!
//! A request is an [`Operation`]: its fields, its [`Route`], and what it does. The HTTP server, the OpenAPI document and
//! the command line are all made from these, so they cannot differ. Every request passes the [`Gateway`], which checks
//! the caller's role, keeps the audit, and answers a repeated request as it did the first time.

mod audit_entry;
mod authorize;
mod catalog;
mod gateway;
mod idempotency;
mod limited;
mod operation;
pub mod relay;
pub mod requests;
mod route;
pub mod secret;
pub mod verbs;

pub use catalog::ENDPOINTS;
pub use gateway::{Call, Gateway, LocalWorker};
pub use operation::{Caller, Endpoint, Operation, PartnersDirectory};
pub use route::{Limiting, Route, Scope};
