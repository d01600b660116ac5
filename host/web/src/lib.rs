//! The HTTP server and client for `waybill_api`, along with sign-in, webhooks, mail and chat.
//!
//! This crate makes no decisions about jobs. The server authenticates the caller, passes the request to the gateway,
//! and converts the result into an HTTP response.

pub mod check;
pub mod settings;

// A request passes these in this order.
mod listener;

mod connections;

mod router;

mod authenticate;

mod places;

mod input;

mod calls;

mod problem;

// What is served besides the API's operations.
mod claims;
mod console;
mod current_provider;
mod docs_page;
mod download;
mod event_stream;
mod health;
mod oidc;
mod openapi;
mod page;
mod sign_in;
mod site;

// Requests that we send.
pub mod client;
pub mod links;
pub mod notify;
pub mod webhooks;

pub use current_provider::CurrentProvider;
pub use listener::Server;
pub use sign_in::sign_in_link;
