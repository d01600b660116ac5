//! Tests that call the functions of `sql/` as a host would, but without running a host. `make mutants-sql` runs these first.

mod answers;
mod attention;
mod files;
pub mod fixture;
mod rows;
mod states;
