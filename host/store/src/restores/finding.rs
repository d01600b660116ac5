//! Turns the database's reports about lost deliveries into phrases for messages.

use serde::{Deserialize, Deserializer};
use uuid::Uuid;

/// In JSON, this is `{"code": values}` or a plain text.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Finding {
    Job(Uuid),
    KeyAndHost(String, String),
    FileOfAnswer(String),
    ViolatedConstraint(String),
    #[serde(untagged)]
    Text(String),
}

impl Finding {
    pub(crate) fn into_phrase(self) -> String {
        match self {
            Self::Job(id) => format!("the job {id}"),
            Self::KeyAndHost(key, host) => format!("{key} (by the host {host})"),
            Self::FileOfAnswer(name) => format!("the file that the answer {name} is about"),
            Self::ViolatedConstraint(error) => format!("it does not fit the other jobs of its delivery ({error})"),
            Self::Text(text) => text,
        }
    }
}

pub(super) fn list<'de, D: Deserializer<'de>>(json: D) -> Result<Vec<String>, D::Error> {
    Ok(Vec::deserialize(json)?.into_iter().map(Finding::into_phrase).collect())
}

pub(super) fn optional<'de, D: Deserializer<'de>>(json: D) -> Result<Option<String>, D::Error> {
    Ok(Option::deserialize(json)?.map(Finding::into_phrase))
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_code_becomes_words_and_a_key_stays_as_it_is_even_if_it_looks_like_a_code() {
        let found = serde_json::json!(["job", { "key_and_host": ["mon", "b"] }, { "job": uuid::Uuid::nil() }]);
        let words = ["job", "mon (by the host b)", "the job 00000000-0000-0000-0000-000000000000"];
        assert_eq!(super::list(found).unwrap(), words);
    }
}
