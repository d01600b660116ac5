//! Proof under fault: real hosts are driven over the API, and one checker holds what they said against the partner's log.

mod api;
mod chaos;
mod checker;
mod history;
mod kubernetes;
mod lane;
mod matrix;
mod mutants;
