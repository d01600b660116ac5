//! Signatures for the requests to an API.
//!
//! A plugin returns a recipe, which says what is signed and where the result goes. Only then does `compute` follow it with
//! the operator's `keys`, so nothing that depends on a key exists while the plugin runs. `describe` puts a recipe into words.
//!
//! Promised:
//! - No value is ever a key. A derived key has exactly the operator's number of steps, so none of those is a result.
//! - Whether a recipe fails, and with which message, does not depend on the bytes of a signature.

pub(crate) mod compute;
pub(crate) mod describe;
pub(crate) mod keys;
#[cfg(test)]
mod tests;
