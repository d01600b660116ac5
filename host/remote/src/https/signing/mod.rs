//! Signatures for the requests to an API.
//!
//! A plugin returns a recipe, which says what is signed and where the result goes. Only then does `compute` follow it with
//! the operator's `keys`, so nothing that depends on a key exists while the plugin runs. `describe` puts a recipe into words.
//!
//! Promised:
//! - No value that a recipe can output is a key. A key is derived in exactly the number of steps that the operator has
//!   set, so none of those steps can be used as a result.
//! - Whether a recipe fails, and with which message, does not depend on the bytes of a signature.

pub(crate) mod compute;
pub(crate) mod describe;
pub(crate) mod keys;
#[cfg(test)]
mod tests;
