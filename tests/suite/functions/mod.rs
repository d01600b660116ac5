//! The functions of `sql/`, called as a host calls them, without a host. `make mutants-sql` asks the module that has the name
//! of a function's folder.

mod answers;
mod files;
pub mod fixture;
mod rows;
