//! One route of an API: its request with placeholders, and the meaning of its replies.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// HTTP itself says that a request with this reply was not applied (RFC 9110, section 15.5.2).
const UNAUTHORIZED: u16 = 401;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PartnerRoute {
    /// The method, a blank, and the path below the destination's `url`.
    pub request: String,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, String>,
    /// The statuses which prove that the partner has the delivery.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub delivered: Vec<u16>,
    /// For the commit: the statuses which prove that the partner has kept nothing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refused: Vec<u16>,
    /// For the status route: the statuses which say that the partner does not have the delivery now.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub absent: Vec<u16>,
    /// A field of a JSON reply, with dots between nested keys. A status in `delivered` then counts only by its value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub field: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub delivered_values: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub absent_values: Vec<String>,
}

/// What a reply to the commit or to the status route proves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Meaning {
    Delivered,
    Refused,
    Absent,
    Nothing,
}

impl PartnerRoute {
    pub fn method(&self) -> &str {
        self.request.split_once(' ').map_or(self.request.as_str(), |(method, _)| method)
    }

    /// The path and the query, with their placeholders.
    pub fn target(&self) -> &str {
        self.request.split_once(' ').map_or("", |(_, target)| target)
    }

    /// The placeholders of the target and of the headers.
    pub fn placeholders(&self) -> impl Iterator<Item = &str> {
        placeholders(self.target()).chain(self.headers.values().flat_map(|value| placeholders(value)))
    }

    /// True if some values of the placeholders make this request. Case is ignored, because some servers ignore it.
    pub fn matches(&self, method: &str, target: &str) -> bool {
        let mut expression = "(?i)^".to_owned();
        for (text, placeholder) in parts(self.target()) {
            expression += &regex::escape(text);
            expression += placeholder.map_or("", |name| if name == "name" { "[^?&]+" } else { "[^/?&]+" });
        }
        expression.push('$');
        method == self.method() && regex::Regex::new(&expression).is_ok_and(|whole| whole.is_match(target))
    }

    pub fn meaning(&self, status: u16, body: &[u8]) -> Meaning {
        if self.refused.contains(&status) || status == UNAUTHORIZED {
            return Meaning::Refused;
        }
        if self.absent.contains(&status) {
            return Meaning::Absent;
        }
        if !self.delivered.contains(&status) {
            return Meaning::Nothing;
        }
        match self.field.as_deref().map(|field| value_of(field, body)) {
            None => Meaning::Delivered,
            Some(Some(value)) if self.delivered_values.contains(&value) => Meaning::Delivered,
            Some(Some(value)) if self.absent_values.contains(&value) => Meaning::Absent,
            Some(_) => Meaning::Nothing,
        }
    }

    pub(super) fn proofs_in_words(&self) -> String {
        let either = |statuses: &[u16]| statuses.iter().map(u16::to_string).collect::<Vec<_>>().join(" or ");
        let with = self.field.as_ref().map(|field| format!(" with {field} {}", self.delivered_values.join(" or ")));
        let mut words = format!("{}{} means delivered", either(&self.delivered), with.unwrap_or_default());
        for (statuses, meaning) in [(&self.refused, "refused"), (&self.absent, "not there")] {
            if !statuses.is_empty() {
                words += &format!("; {} means {meaning}", either(statuses));
            }
        }
        words
    }
}

/// A text, number or boolean in a JSON document, as text.
fn value_of(field: &str, body: &[u8]) -> Option<String> {
    let document: Value = serde_json::from_slice(body).ok()?;
    match field.split('.').try_fold(&document, |value, key| value.get(key))? {
        Value::String(text) => Some(text.clone()),
        value @ (Value::Bool(_) | Value::Number(_)) => Some(value.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

/// Cuts a text into pieces, each with the placeholder that follows it.
fn parts(template: &str) -> impl Iterator<Item = (&str, Option<&str>)> {
    template.split_inclusive('}').map(|part| {
        let placed = part.strip_suffix('}').and_then(|rest| rest.split_once('{'));
        placed.map_or((part, None), |(text, name)| (text, Some(name)))
    })
}

pub fn placeholders(template: &str) -> impl Iterator<Item = &str> {
    parts(template).filter_map(|(_, placeholder)| placeholder)
}

/// Replaces each placeholder with its value.
pub fn fill<E>(template: &str, mut value: impl FnMut(&str) -> Result<String, E>) -> Result<String, E> {
    let mut filled = String::new();
    for (text, placeholder) in parts(template) {
        filled += text;
        filled += &placeholder.map(&mut value).transpose()?.unwrap_or_default();
    }
    Ok(filled)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_listed_status_with_a_listed_value_proves_anything() {
        let route: PartnerRoute = toml::from_str(
            "request = 'GET /files/{key}'\ndelivered = [200]\nabsent = [404]\nfield = 'file.state'\n\
             delivered_values = ['done', 'true']\nabsent_values = ['open']",
        )
        .unwrap();
        for (status, body, meaning) in [
            (200, r#"{"file": {"state": "done"}}"#, Meaning::Delivered),
            (200, r#"{"file": {"state": true}}"#, Meaning::Delivered),
            (200, r#"{"file": {"state": "open"}}"#, Meaning::Absent),
            (200, r#"{"file": {"state": "failed"}}"#, Meaning::Nothing),
            (200, r#"{"file": {"state": "done"#, Meaning::Nothing),
            (200, "<html>", Meaning::Nothing),
            (202, r#"{"file": {"state": "done"}}"#, Meaning::Nothing),
            (404, "", Meaning::Absent),
            (401, "", Meaning::Refused),
            (500, "", Meaning::Nothing),
        ] {
            assert_eq!(route.meaning(status, body.as_bytes()), meaning, "{status} {body}");
        }
    }

    #[test]
    fn a_placeholder_stands_for_one_segment_and_only_a_name_for_several() {
        let route: PartnerRoute = toml::from_str("request = 'PUT /v1.0/{id}/{name}?go=1'").unwrap();
        for (method, target, matches) in [
            ("PUT", "/v1.0/7/in/a.csv?go=1", true),
            ("PUT", "/V1.0/7/a.csv?go=1", true),
            ("POST", "/v1.0/7/a.csv?go=1", false),
            ("PUT", "/v1x0/7/a.csv?go=1", false),
            ("PUT", "/v1.0/7/a.csv", false),
            ("PUT", "/v1.0/a.csv?go=1", false),
        ] {
            assert_eq!(route.matches(method, target), matches, "{method} {target}");
        }
    }
}
