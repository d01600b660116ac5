//! Takes the fields that a manifest names out of a reply. An error never quotes a value, which may be a signed address.

use std::sync::OnceLock;

use serde_json::Value;
use waybill_rules::api::{ApiTerms, PartnerRoute, ReplyFields, header_of, node_at, text_of};

use super::api::{ApiReply, MAX_ARGUMENT_BYTES};

/// A reply whose body is parsed once, when a field of it is first needed.
pub(crate) struct FieldReader<'a> {
    reply: &'a ApiReply,
    document: OnceLock<Option<Value>>,
}

impl<'a> FieldReader<'a> {
    pub fn new(reply: &'a ApiReply) -> Self {
        Self { reply, document: OnceLock::new() }
    }

    /// Errors continue a sentence about the reply.
    pub fn node(&self, path: &str) -> Result<Option<&Value>, String> {
        let parse = || serde_json::from_str(&waybill_rules::text::decode(&self.reply.body).ok()?).ok();
        let document = self.document.get_or_init(parse).as_ref();
        Ok(node_at(document.ok_or("is not a whole JSON document")?, path).filter(|node| !node.is_null()))
    }

    /// Returns `None` for a field that is missing, null or empty.
    pub fn text(&self, place: &str) -> Result<Option<String>, String> {
        let text = if let Some(header) = header_of(place) {
            let values = self.reply.headers.iter().filter(|(name, _)| name.eq_ignore_ascii_case(header));
            Some(values.map(|(_, value)| value.as_str()).collect::<Vec<_>>().join(", "))
        } else {
            // A number that is too long has been rounded, and could be another delivery's id.
            let exact = |node: &Value| text_of(node).filter(|_| !node.is_f64());
            let text = |node| exact(node).ok_or_else(|| format!("has neither a text nor a whole number at {place:?}"));
            self.node(place)?.map(text).transpose()?
        };
        Ok(text.filter(|text| !matches!(text.trim(), "" | "null")))
    }

    /// All fields under the route's `keep`.
    pub fn kept(&self, terms: &ApiTerms, route: &PartnerRoute) -> Result<ReplyFields, String> {
        let mut fields = ReplyFields::new();
        for (name, place) in &route.keep {
            let text = self.text(place)?.ok_or_else(|| format!("has no {place:?}"))?;
            let mut value = text.as_str();
            if !terms.is_address(name) {
                if header_of(place).is_some_and(|header| header.to_ascii_lowercase().ends_with("location")) {
                    value = value
                        .split('?')
                        .next()
                        .and_then(|path| path.trim_end_matches('/').rsplit('/').next())
                        .unwrap_or_default();
                }
                if value.is_empty() || value.len() > MAX_ARGUMENT_BYTES || value.contains(char::is_control) {
                    return Err(format!("has no single line of up to {MAX_ARGUMENT_BYTES} bytes at {place:?}"));
                }
            }
            fields.insert(name.clone(), value.to_owned());
        }
        Ok(fields)
    }
}
