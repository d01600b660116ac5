//! The server check: a test, on scratch files, of what the partner's server really does.
//!
//! `run` leads the check. It has `folders` verify the folders, observes what the server shows of a file, and has
//! `proof` try each way of publishing. Two pure functions then use the result: `form` chooses the way of publishing,
//! and `findings` compares the result with the contract. `parts` is a further trial, for a file that is uploaded in parts.

pub(crate) mod findings;
pub(crate) mod flush;
pub(crate) mod folders;
pub(crate) mod form;
pub(crate) mod parts;
pub(crate) mod proof;
pub(crate) mod run;
