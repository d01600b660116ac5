//! The error with which an operation in a template fails.

use minijinja::{Error, ErrorKind};

pub fn wrong(why: impl Into<String>) -> Error {
    Error::new(ErrorKind::InvalidOperation, why.into())
}
