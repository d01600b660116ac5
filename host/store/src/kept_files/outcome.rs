//! Parses the result code that a SQL function returns into the enum variant of the same name.

use crate::database::error::StoreError;

pub(super) fn outcome<T: serde::de::DeserializeOwned>(act: &'static str, code: String) -> Result<T, StoreError> {
    serde_json::from_value(code.into()).map_err(|error| StoreError::unreadable(act, error))
}
