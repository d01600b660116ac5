//! Gathers an operation's fields from path, query, headers and body.

use std::time::Duration;

use axum::body::Body;
use axum::extract::{FromRequestParts, RawPathParams};
use axum::http::HeaderMap;
use axum::http::request::Parts;
use futures::{StreamExt as _, TryStreamExt as _};
use serde_json::{Map, Value};
use waybill_api::{Call, Endpoint, Route, Scope};
use waybill_uploads::Content;

use crate::problem::Problem;

/// The field that travels as the header of that name.
pub(crate) const IF_MATCH: &str = "if_match";
const BODY_WITHIN: Duration = Duration::from_secs(30);

/// An operation's route, and the schemas of its fields.
pub(crate) struct Fields {
    pub route: Route,
    schemas: Value,
}

impl Fields {
    pub fn of(endpoint: &Endpoint) -> Self {
        let schema = (endpoint.input)(&mut schemars::SchemaGenerator::default());
        Self { route: endpoint.route, schemas: schema.get("properties").cloned().unwrap_or_default() }
    }

    /// Reads the request's fields into the call. Its subject is read first, so that the audit log has it even if the
    /// rest is refused.
    pub async fn read(&self, call: &mut Call, parts: &mut Parts, body: Body) -> Result<Option<Content>, Problem> {
        for (name, value) in
            &RawPathParams::from_request_parts(parts, &()).await.map_err(|error| invalid(error.body_text()))?
        {
            self.add(&mut call.input, name, value)?;
        }
        for (name, value) in url::form_urlencoded::parse(parts.uri.query().unwrap_or_default().as_bytes()) {
            if name == "tenant" && self.route.scope == Scope::Tenant && call.tenant.is_none() {
                call.tenant = Some(value.into_owned());
            } else if self.route.has_json_body() {
                return Err(invalid(format!(
                    "{name:?} is not allowed in the query string; put it in the request body"
                )));
            } else {
                self.add(&mut call.input, &name, &value)?;
            }
        }
        let mut file = None;
        if self.route.takes_file {
            file = Some(content(&parts.headers, body)?);
        } else if self.route.has_json_body() {
            for (name, value) in read_body(&parts.headers, body, self.route.most_body_bytes).await? {
                if call.input.contains_key(&name) {
                    return Err(invalid(format!("{name} is given twice")));
                }
                call.input.insert(name, value);
            }
        }
        if self.route.writes() {
            call.idempotency_key = Some(idempotency_key(&parts.headers)?);
        }
        if self.schemas.get(IF_MATCH).is_some() {
            let missing =
                || Problem::new(428, "IfMatchMissing", "this request needs the job's ETag in the header If-Match");
            self.add(&mut call.input, IF_MATCH, text(&parts.headers, "if-match").ok_or_else(missing)?)?;
        }
        if has_nul(&call.input) {
            return Err(invalid("text cannot contain a NUL character"));
        }
        Ok(file)
    }

    /// Adds a field that arrived as text, converted to the field's type.
    fn add(&self, input: &mut Map<String, Value>, name: &str, text: &str) -> Result<(), Problem> {
        let kind = self.schemas.get(name).and_then(|schema| schema.pointer("/type/0").or(schema.get("type"))?.as_str());
        let value = match (input.remove(name), kind) {
            (Some(Value::Array(earlier)), Some("array")) => earlier.into_iter().chain([text.into()]).collect(),
            (Some(_), _) => return Err(invalid(format!("{name} is given twice"))),
            (None, Some("array")) => [text].into(),
            (None, Some("integer" | "boolean")) => text.parse().unwrap_or_else(|_| text.into()),
            (None, _) => text.into(),
        };
        input.insert(name.to_owned(), value);
        Ok(())
    }
}

pub(crate) async fn small_body(headers: &HeaderMap, body: Body) -> Result<axum::body::Bytes, Problem> {
    bounded_body(headers, body, Route::SMALL_BODY_BYTES).await
}

pub(crate) async fn bounded_body(headers: &HeaderMap, body: Body, most: usize) -> Result<axum::body::Bytes, Problem> {
    let too_large = || Problem::new(413, "TooLarge", format!("the request body is limited to {most} bytes"));
    if text(headers, "content-length").and_then(|length| length.parse().ok()) > Some(most) {
        return Err(too_large());
    }
    let read = tokio::time::timeout(BODY_WITHIN, axum::body::to_bytes(body, most)).await;
    read.map_err(|_| invalid("the body did not arrive within 30 s"))?.map_err(|_| too_large())
}

async fn read_body(headers: &HeaderMap, body: Body, most: usize) -> Result<Map<String, Value>, Problem> {
    let bytes = bounded_body(headers, body, most).await?;
    let refuse = |why: String| invalid(format!("the body must be a JSON object in UTF-8: {why}"));
    match waybill_rules::text::decode(&bytes).map_err(|fault| refuse(fault.to_string()))?.as_str() {
        "" => Ok(Map::new()),
        json => serde_json::from_str(json).map_err(|error| refuse(error.to_string())),
    }
}

pub(crate) fn idempotency_key(headers: &HeaderMap) -> Result<String, Problem> {
    let key = text(headers, "idempotency-key")
        .map(|key| key.strip_prefix('"').and_then(|key| key.strip_suffix('"')).unwrap_or(key));
    key.filter(|key| (1..=255).contains(&key.chars().count())).map(str::to_owned).ok_or_else(|| {
        Problem::new(400, "IdempotencyKeyMissing", "every change needs the header Idempotency-Key: an id of your own for this request, of at most 255 characters")
    })
}

fn has_nul(members: &Map<String, Value>) -> bool {
    fn within(value: &Value) -> bool {
        match value {
            Value::String(text) => text.contains('\0'),
            Value::Array(items) => items.iter().any(within),
            Value::Object(members) => has_nul(members),
            Value::Null | Value::Bool(_) | Value::Number(_) => false,
        }
    }
    members.iter().any(|(name, value)| name.contains('\0') || within(value))
}

pub(crate) fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    std::str::from_utf8(headers.get(name)?.as_bytes()).ok()
}

fn invalid(why: impl Into<String>) -> Problem {
    Problem::new(400, "Invalid", why)
}

/// Takes the body as a file. A body that wraps or encodes the file is refused, because the wrapping would be delivered too.
pub(crate) fn content(headers: &HeaderMap, body: Body) -> Result<Content, Problem> {
    if text(headers, "content-type")
        .is_some_and(|kind| kind.starts_with("multipart/") || kind.contains("form-urlencoded"))
        || headers.contains_key("content-encoding")
    {
        return Err(invalid(
            "the body must be the file itself, without a form or an encoding around it; with curl: -X POST -T FILE, since -d drops line breaks",
        ));
    }
    let announced_bytes = text(headers, "content-length").and_then(|length| length.parse().ok());
    if announced_bytes.is_none() && !headers.contains_key("transfer-encoding") {
        return Err(invalid("the request has no body; with curl: -X POST -T FILE"));
    }
    Ok(Content { announced_bytes, stream: body.into_data_stream().map_err(std::io::Error::other).boxed() })
}
