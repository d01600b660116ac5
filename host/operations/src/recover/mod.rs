//! Recovers from a database restore with the evidence in the hosts' journals, the partners' folders and their answers.

pub mod contradictions;
pub mod database;
mod folders;
mod plan;
mod text;

pub use plan::{RecoveryPlan, recover};
pub use text::{DELIVERY_COLUMNS, Section, delivery_cells};
