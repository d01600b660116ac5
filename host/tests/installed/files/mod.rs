//! The content of delivered files: queries, built-in builders, templates and encryption.

mod archives;
mod builtins;
mod columns;
pub mod formats;
mod local_values;
mod members;
pub mod openpgp;
mod sources;
mod templates;
mod workbooks;
