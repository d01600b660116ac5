//! The claims that an OpenID Connect provider makes about a person, and how access rules are matched against them.
//!
//! The claim `email` counts only if the response that has the address also says that it is verified.

use serde_json::{Map, Value};

const EMAIL: &str = "email";
/// The standard's claim for a verified address, and that of Microsoft Entra ID.
const VERIFIED: [&str; 2] = ["email_verified", "xms_edov"];

pub(crate) struct Claims(Map<String, Value>);

impl Claims {
    /// Merges the ID token with the userinfo response. The userinfo wins, except where it is empty.
    pub fn new(mut id_token: Map<String, Value>, mut user_information: Map<String, Value>) -> Self {
        user_information.retain(|_, value| !value.is_null() && !value.as_array().is_some_and(Vec::is_empty));
        for flag in VERIFIED {
            match user_information.get(EMAIL) {
                None => drop(user_information.remove(flag)),
                Some(address) if id_token.get(EMAIL) != Some(address) => drop(id_token.remove(flag)),
                Some(_) => {}
            }
        }
        id_token.extend(user_information);
        Self(id_token)
    }

    /// The claim with this name or path, if it is a text.
    pub fn text(&self, claim: &str) -> Option<&str> {
        self.get(claim)?.as_str()
    }

    /// Whether the claim has this value, or is a list that contains it. Only addresses are compared without regard to case.
    pub fn has(&self, claim: &str, value: &str) -> bool {
        self.values(claim).iter().any(|own| own == value || (claim == EMAIL && own.eq_ignore_ascii_case(value)))
    }

    /// The texts, numbers and booleans of a claim, as a rule would write them.
    pub fn values(&self, claim: &str) -> Vec<String> {
        let values = match self.get(claim) {
            Some(Value::Array(values)) => values.as_slice(),
            Some(value) => std::slice::from_ref(value),
            None => &[],
        };
        let written = |value: &Value| match value {
            Value::String(text) => Some(text.clone()),
            Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
            Value::Null | Value::Array(_) | Value::Object(_) => None,
        };
        values.iter().filter_map(written).collect()
    }

    /// Says which claims came, without their values, and why one that came does not count.
    pub fn summary(&self) -> String {
        let mut names = paths(&self.0);
        names.sort();
        let mut summary = format!("The provider sent these claims: {}.", names.join(", "));
        if self.0.contains_key(EMAIL) && !self.is_verified() {
            summary += " The email claim was ignored, because neither email_verified nor xms_edov is true.";
        }
        if self.get("_claim_names.groups").or(self.get("hasgroups")).is_some() {
            summary +=
                " The provider omitted the groups, because there are too many; have it send roles, or fewer groups.";
        }
        summary
    }

    fn get(&self, claim: &str) -> Option<&Value> {
        find(&self.0, claim).filter(|_| claim != EMAIL || self.is_verified())
    }

    fn is_verified(&self) -> bool {
        let flag = VERIFIED.into_iter().find_map(|flag| self.0.get(flag));
        flag.is_some_and(|flag| flag == true || flag == "true" || flag == "1")
    }
}

/// Follows a path whose steps are joined by dots. A name may itself have dots, as `https://example.com/roles` does.
fn find<'a>(object: &'a Map<String, Value>, path: &str) -> Option<&'a Value> {
    object.get(path).or_else(|| {
        object
            .iter()
            .find_map(|(name, value)| find(value.as_object()?, path.strip_prefix(name.as_str())?.strip_prefix('.')?))
    })
}

fn paths(object: &Map<String, Value>) -> Vec<String> {
    let of_member = |(name, value): (&String, &Value)| match value.as_object() {
        Some(inner) => paths(inner).into_iter().map(|path| format!("{name}.{path}")).collect(),
        None => vec![name.clone()],
    };
    object.iter().flat_map(of_member).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn claims(id_token: Value, user_information: Value) -> Claims {
        Claims::new(serde_json::from_value(id_token).unwrap(), serde_json::from_value(user_information).unwrap())
    }

    #[test]
    fn a_rule_finds_nested_claims_and_names_with_dots() {
        let token = json!({ "access": { "a.b": { "roles": ["ops"] } }, "https://x.org/level": 3, "staff": true });
        let claims = claims(token, json!({ "staff": null }));
        for (claim, value, expected) in [
            ("access.a.b.roles", "ops", true),
            ("access.a.b.roles", "Ops", false),
            ("access.a.roles", "ops", false),
            ("access", "ops", false),
            ("roles", "ops", false),
            ("https://x.org/level", "3", true),
            ("staff", "true", true),
            ("staff", "false", false),
        ] {
            assert_eq!(claims.has(claim, value), expected, "{claim} {value}");
        }
    }

    #[test]
    fn an_address_counts_only_with_the_flag_that_came_with_it() {
        for flag in VERIFIED {
            for (id_token, user_information, expected) in [
                (json!({ "email": "a", flag: true }), json!({}), Some("a")),
                (json!({ "email": "a", flag: true }), json!({ "email": "a" }), Some("a")),
                (json!({ "email": "a", flag: true }), json!({ "email": "b" }), None),
                (json!({ "email": "a", flag: true }), json!({ "email": "a", "email_verified": false }), None),
                (json!({ "email": "a" }), json!({ flag: true }), None),
                (json!({ "email": "a", flag: false }), json!({}), None),
            ] {
                assert_eq!(claims(id_token, user_information).text("email"), expected, "{flag}");
            }
        }
    }
}
