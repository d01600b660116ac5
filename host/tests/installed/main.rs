//! The tests that run the built program, as its users do. They are one binary, so that everything is linked once.
//!
//! They are in this package and not in `tests/suite` because Cargo builds a program only for its own package's tests.
#![cfg(test)]

mod answers;
mod attention;
mod database;
mod files;
mod hosts;
mod http;
mod input;
mod job_commands;
mod kept_files;
mod outcomes;
mod partners;
mod plugin_commands;
mod proof;
mod quick_start;
mod rows;
mod schedules;
mod tutorial;
