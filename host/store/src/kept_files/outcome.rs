//! Reads the word with which a function of the schema answers.

use crate::database::error::StoreError;

pub(super) fn outcome<T: serde::de::DeserializeOwned>(act: &'static str, word: String) -> Result<T, StoreError> {
    serde_json::from_value(word.into()).map_err(|error| StoreError::unreadable(act, error))
}
