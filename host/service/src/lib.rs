//! A host as a whole: its configuration, and its parts put together.

pub mod app;
pub mod config;
