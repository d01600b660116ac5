//! Every request that an installation supports, with its typed response.
//!
//! A request is an [`Operation`]: its fields, its [`Route`] and its handler. The HTTP server, the OpenAPI document and
//! the command line all use these definitions. Every request passes through the [`Gateway`], which checks the caller's
//! role, writes the audit log, and replays the stored response when an idempotency key is repeated.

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
