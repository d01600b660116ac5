//! One route of an API: its keys in the manifest, and its request with placeholders.

use std::collections::BTreeMap;
use std::num::NonZeroU64;

use serde::{Deserialize, Serialize};
use serde_json::Value;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PartnerRoute {
    /// Its table below `[api]`, such as `stage.upload`.
    #[serde(skip)]
    pub name: String,
    /// The method, a blank, and the path below the destination's `url`.
    pub request: String,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, String>,
    /// For a stage: it takes the file in chunks of this size.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub chunk_bytes: Option<NonZeroU64>,
    /// The statuses which prove that the partner has the delivery, or the chunk.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub delivered: Vec<u16>,
    /// The statuses by which the partner refuses the commit, or says that the import has failed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refused: Vec<u16>,
    /// The statuses which say that the partner does not have the delivery now.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub absent: Vec<u16>,
    /// The path of a field in a JSON reply, or `header:NAME`. If it is set, its value decides what a status in
    /// `delivered` means.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub field: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub delivered_values: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub absent_values: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refused_values: Vec<String>,
    /// Where a reply has the partner's own text about a refusal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The place of the number of rows that the partner has kept in spite of a refusal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub accepted_count: Option<String>,
    /// The body of a request that does not carry the file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub body: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content_type: Option<String>,
    /// The fields that are taken from an accepted reply, each with its place.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub keep: BTreeMap<String, String>,
    /// For a result: the route that must be ready before this one is requested.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
    /// The statuses which say that the partner has not decided yet.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub waiting: Vec<u16>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub waiting_values: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ready_values: Vec<String>,
    /// The place of the next page's cursor or address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_page: Option<String>,
    /// Where a reply has the current page of the list of results.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub items: Option<String>,
    /// Where a reply has the length of that whole list. For the status route, it is where the reply has the number that
    /// `field` must have reached.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub total: Option<String>,
}

impl PartnerRoute {
    pub fn method(&self) -> &str {
        self.request.split_once(' ').map_or(self.request.as_str(), |(method, _)| method)
    }

    /// True for a route under `[api.look]`, which changes nothing whatever its method is.
    pub fn is_look(&self) -> bool {
        self.name.starts_with("look.")
    }

    /// The path and the query, with their placeholders.
    pub fn target(&self) -> &str {
        self.request.split_once(' ').map_or("", |(_, target)| target)
    }

    /// The placeholder that is the whole target, if the request goes to a presigned address.
    pub fn address(&self) -> Option<&str> {
        self.target().strip_prefix('{')?.strip_suffix('}').filter(|name| is_name(name))
    }

    /// The first key that is set, of those that only the route of a result can have.
    pub(super) fn result_key(&self) -> Option<&'static str> {
        [
            ("after", self.after.is_some()),
            ("ready_values", !self.ready_values.is_empty()),
            ("next_page", self.next_page.is_some()),
            ("items", self.items.is_some()),
            ("total", self.total.is_some() && self.delivered.is_empty()),
        ]
        .into_iter()
        .find_map(|(key, is_set)| is_set.then_some(key))
    }

    /// True if it lists values of `field` that mean done.
    pub(super) const fn has_done_values(&self) -> bool {
        !self.delivered_values.is_empty() || !self.ready_values.is_empty()
    }

    /// The media type of `body`.
    pub fn body_type(&self) -> &str {
        self.content_type.as_deref().unwrap_or("application/json")
    }

    /// Cuts `body` into pieces, each with the placeholder that follows it. Braces around anything but a name are text.
    pub fn body_parts(&self) -> impl Iterator<Item = (&str, Option<&str>)> {
        self.body.as_deref().unwrap_or_default().split_inclusive('}').map(|part| {
            let placed = part.strip_suffix('}').and_then(|rest| rest.rsplit_once('{'));
            placed.filter(|(_, name)| is_name(name)).map_or((part, None), |(text, name)| (text, Some(name)))
        })
    }

    /// The placeholders of the target, the headers and the body.
    pub fn placeholders(&self) -> impl Iterator<Item = &str> {
        placeholders(self.target())
            .chain(self.headers.values().flat_map(|value| placeholders(value)))
            .chain(self.body_parts().filter_map(|(_, name)| name))
    }

    /// True if this route can produce the given request with some values for its placeholders. Case is ignored, because
    /// some servers ignore it.
    pub fn matches(&self, method: &str, target: &str) -> bool {
        let mut expression = "(?i)^".to_owned();
        for (text, placeholder) in parts(self.target()) {
            expression += &regex::escape(text);
            expression += placeholder.map_or("", |name| if name == "name" { "[^?&]+" } else { "[^/?&]+" });
        }
        expression.push('$');
        method == self.method() && regex::Regex::new(&expression).is_ok_and(|whole| whole.is_match(target))
    }

    /// Returns this route with the given placeholders filled in within `delivered_values`.
    #[must_use]
    pub fn expecting(&self, known: &[(&str, String)]) -> Self {
        let filled = |expected: &String| {
            known.iter().fold(expected.clone(), |text, (name, value)| text.replace(&format!("{{{name}}}"), value))
        };
        Self { delivered_values: self.delivered_values.iter().map(filled).collect(), ..self.clone() }
    }
}

/// The header's name, if a field's place is `header:NAME`.
pub fn header_of(place: &str) -> Option<&str> {
    place.strip_prefix("header:").map(str::trim)
}

/// The keys and positions of a path such as `errors[0]/code`, or of its earlier form `errors.0.code`.
pub fn path_steps(path: &str) -> impl Iterator<Item = &str> {
    let separators: &[char] = if path.contains(['/', '[']) { &['/', '[', ']'] } else { &['.'] };
    path.split(separators).filter(|step| !matches!(*step, "" | "."))
}

/// Follows a path. A dot alone is the whole document.
pub fn node_at<'a>(document: &'a Value, path: &str) -> Option<&'a Value> {
    let step = |value: &'a Value, key: &str| match value {
        Value::Array(items) => items.get(key.parse::<usize>().ok()?),
        _ => value.get(key),
    };
    // A key may have dots or slashes of its own, as `@odata.nextLink` has.
    let dotted = path.split('.').try_fold(document, step).or_else(|| document.get(path));
    dotted.or_else(|| path_steps(path).try_fold(document, step))
}

/// A text, number or boolean, as text.
pub fn text_of(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

pub(super) fn is_name(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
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
