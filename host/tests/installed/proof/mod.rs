//! Tests under faults: real hosts are driven over the API, and one checker compares what they said with the partner's log.

mod api;
mod chaos;
mod checker;
mod history;
mod kubernetes;
mod lane;
mod matrix;
mod mutants;
