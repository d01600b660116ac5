//! The steps that a person can take next, and how each front end shows them.

pub(crate) mod action;
pub mod command_line;
pub mod http;
pub(crate) mod message;
mod name_lookup;
pub mod names;
