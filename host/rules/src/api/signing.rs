//! The `[api.signing]` table: what a destination plugin may use and set when it signs a request.

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SigningTerms {
    /// The names under which each destination has its `request_keys`.
    #[serde(default)]
    pub keys: Vec<String>,
    #[serde(default)]
    pub headers: Vec<String>,
    /// Fields of the form with which an OAuth token is requested.
    #[serde(default)]
    pub login_fields: Vec<String>,
}

impl SigningTerms {
    pub(super) fn in_words(&self) -> String {
        let keys = match self.keys.as_slice() {
            [] => "no key".to_owned(),
            [key] => format!("the key {key}"),
            keys => format!("the keys {}", keys.join(", ")),
        };
        let names = [self.headers.as_slice(), &self.login_fields].concat().join(", ");
        format!("requests are signed with {keys}, in {names}")
    }
}
