//! HTTP: the server around `waybill_api`, its client, sign-in, webhooks, mail and chat.
//!
//! Nothing here decides about a job. The server finds out who asks, turns the request into a call of the gateway, and
//! turns its answer or refusal into a response.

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
