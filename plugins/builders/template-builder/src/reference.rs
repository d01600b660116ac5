//! The filter `reference`, which marks the word that the partner quotes in its answers.

use std::sync::{Arc, OnceLock};

use minijinja::{Environment, Value};

use crate::error::wrong;
use crate::escape::text;

/// The word that the template has marked.
pub struct Reference(Arc<OnceLock<String>>);

impl Reference {
    /// Adds the filter, which leaves its value as it is.
    pub fn add(environment: &mut Environment<'_>) -> Self {
        let marked = Arc::new(OnceLock::new());
        let shared = Arc::clone(&marked);
        environment.add_filter("reference", move |value: &Value| {
            let word = text(value)?;
            if *shared.get_or_init(|| word.clone()) == word {
                Ok(value.clone())
            } else {
                Err(wrong(
                    "a file has only one reference, and another value is marked already: mark only the file's id",
                ))
            }
        });
        Self(marked)
    }

    pub fn word(&self) -> Option<&str> {
        self.0.get().map(String::as_str)
    }
}
