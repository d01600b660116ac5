//! What is owed and was not delivered, and how people learn of it.

pub mod conditions;
pub mod days;
pub mod expected_files;
pub mod facts;
pub mod findings;
pub mod incidents;
pub mod problems;
