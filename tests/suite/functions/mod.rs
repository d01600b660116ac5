//! The functions of `sql/`, called as a host calls them, without a host. `make mutants-sql` asks these first.

mod answers;
mod files;
pub mod fixture;
mod rows;
mod states;
