//! The requests and replies of a destination that is an API rather than a folder.
//!
//! A plugin gives the arguments and the body of a request. Its method, path and headers come from the manifest's route,
//! so no argument leads to another route. The transport adds the address and the credentials.

use bytes::Bytes;
use hyper::header::{CONTENT_TYPE, HeaderName, HeaderValue};
use hyper::{HeaderMap, Method, StatusCode};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use waybill_rules::api::{ApiTerms, COMMIT, MADE_UP_KEY, Meaning, PartnerRoute, Reply, ReplyFields, fill};

use crate::error::RemoteError;
use crate::transport::new_file::{Content, NewFile, UploadVisibility};
use crate::transport::readable::excerpt;
use crate::transport::signature::Signature;

/// The most bytes that a plugin may put into a body, and that it gets of a reply, as the plugin interface promises.
pub(crate) const MAX_BODY_BYTES: usize = 1024 * 1024;
/// The most bytes of an argument, as the plugin interface promises.
pub(crate) const MAX_ARGUMENT_BYTES: usize = 1024;
/// The most bytes of a result's reply in which the host itself looks for fields.
pub(crate) const MAX_PARSED_BYTES: usize = 8 << 20;
/// A shorter secret would also match unrelated text, and removing it would garble the reply.
const SHORTEST_REMOVED_SECRET: usize = 6;

/// Everything that could have a meaning in a URL.
pub(crate) const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// What a plugin contributes to a request.
#[derive(Debug, Clone, Default)]
pub struct ApiRequest {
    /// The values of the route's own placeholders.
    pub arguments: Vec<(String, String)>,
    pub content_type: Option<String>,
    pub body: Vec<BodyPiece>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BodyPiece {
    Literal(Vec<u8>),
    /// The host inserts the built file here, or its next chunk.
    File,
}

/// A reply, without cookies and without the account's secrets.
#[derive(Debug, Clone)]
pub struct ApiReply {
    pub status: u16,
    /// The names are in lower case.
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
    /// The reply proves the delivery, or that a chunk is stored. For any other request, its status is from 200 to 299.
    pub is_accepted: bool,
    /// The body ended early, or was too long.
    pub(crate) is_cut: bool,
    /// It is a 401 for a token that had worked before, and a new login has succeeded since.
    pub(crate) is_token_renewed: bool,
}

/// A failure of one delivery that would also affect the destination's next one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ApiTrouble {
    /// The server is busy or broken, and waiting may help.
    Passing,
    /// A person must do what the text says.
    NeedsAttention(String),
    /// The API has called the upload complete before the commit, so the partner may have acted on it.
    CompletedEarly(String),
}

/// A request that is ready to be sent.
pub(crate) struct Call {
    /// The route's name, as the plugin's `sign` gets it.
    pub route: String,
    pub method: Method,
    /// The path and the query, below the destination's `url`.
    pub target: String,
    pub headers: HeaderMap,
    pub body: Vec<NewFile>,
    pub reach: Reach,
    pub most_reply_bytes: usize,
    /// The statuses after which the caller pauses and sends it again, so that they do not end the session.
    pub is_repeated_after: fn(u16) -> bool,
    /// The caller also sends it again if it gets no reply.
    pub is_repeated_without_reply: bool,
    /// It changes nothing on the server.
    pub only_reads: bool,
    /// It is empty unless the request was signed ahead of its sending.
    pub signature: Box<Signature>,
}

/// What the target of a call is.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reach {
    Route,
    /// An address from a reply, which must lie below the destination's `url`.
    Link,
    /// An address from a reply, which must be at a listed origin. It gets credentials only if that list says so.
    Presigned,
}

impl ApiRequest {
    pub(crate) fn carries_file(&self) -> bool {
        self.body.contains(&BodyPiece::File)
    }
}

impl ApiReply {
    /// The status with its usual name, such as `404 Not Found`. A redirect also has its target, without the query.
    pub(crate) fn status_in_words(&self) -> String {
        let reason = StatusCode::from_u16(self.status).ok().and_then(|status| status.canonical_reason());
        let status = reason.map_or_else(|| self.status.to_string(), |reason| format!("{} {reason}", self.status));
        self.redirect().into_iter().fold(status, |status, target| format!("{status} (to {target})"))
    }

    /// The address to which the reply redirects, without its query.
    pub(crate) fn redirect(&self) -> Option<String> {
        let (_, target) =
            self.headers.iter().find(|(name, _)| name == "location" && (300..400).contains(&self.status))?;
        target.split(['?', '#']).next().map(excerpt)
    }

    pub(crate) fn meaning(&self, route: &PartnerRoute) -> Meaning {
        route.meaning(self.parts())
    }

    pub(crate) fn parts(&self) -> Reply<'_> {
        Reply { status: self.status, headers: &self.headers, body: &self.body }
    }

    /// True if the server cannot serve anybody now.
    pub(crate) const fn says_unavailable(&self) -> bool {
        matches!(self.status, 408 | 429 | 500..)
    }

    /// Some servers quote a request in their reply, which a plugin gets to read.
    pub(crate) fn remove_secret(&mut self, secret: &str) {
        if secret.len() < SHORTEST_REMOVED_SECRET {
            return;
        }
        self.headers.retain(|(_, value)| !value.contains(secret));
        let mut kept = Vec::with_capacity(self.body.len());
        for chunk in self.body.utf8_chunks() {
            kept.extend_from_slice(chunk.valid().replace(secret, "(a secret)").as_bytes());
            kept.extend_from_slice(chunk.invalid());
        }
        self.body = kept;
    }

    /// Fails unless the whole body has arrived.
    pub(crate) fn whole(self) -> Result<Self, RemoteError> {
        if self.is_cut {
            let why = format!("the reply {} was truncated, or is longer than 1 MiB", self.status_in_words());
            return Err(RemoteError::Unknown { why });
        }
        Ok(self)
    }
}

impl Call {
    /// Fills a route. `known` has the host's own values, and `file` is `None` where the file must not be sent.
    pub(crate) fn compose(
        route: &PartnerRoute,
        known: &[(&str, String)],
        request: ApiRequest,
        file: Option<NewFile>,
    ) -> Result<Self, RemoteError> {
        check_arguments(route, known, &request.arguments)?;
        let given = request.arguments.iter().map(|(name, value)| (name.as_str(), value));
        let values: Vec<_> = known.iter().map(|(name, value)| (*name, value)).chain(given).collect();
        let value = |wanted: &str| {
            let found = values.iter().find(|(name, _)| *name == wanted).map(|(_, value)| String::clone(value));
            found.ok_or_else(|| invalid(format!("the route {} needs the argument {wanted:?}", route.request)))
        };
        let mut call = match route.address() {
            Some(name) => Self { reach: Reach::Presigned, ..Self::bare(route.method(), value(name)?)? },
            None => Self::bare(route.method(), fill(route.target(), |name| in_url(name, &value(name)?))?)?,
        };
        call.route.clone_from(&route.name);
        call.only_reads |= route.is_look();
        for (name, template) in &route.headers {
            call.set_header(name, &fill(template, value)?)?;
        }
        if let Some(content_type) = &request.content_type {
            call.set_header(CONTENT_TYPE.as_str(), content_type)?;
        }
        call.body = body(request.body, file)?;
        if call.body.is_empty() && route.body.as_ref().is_some_and(|body| !body.is_empty()) {
            let mut filled = String::new();
            for (text, placeholder) in route.body_parts() {
                filled += text;
                filled += &in_body(route.body_type(), &placeholder.map(value).transpose()?.unwrap_or_default());
            }
            call.set_header(CONTENT_TYPE.as_str(), route.body_type())?;
            call.body.push(literal(filled.into()));
        }
        Ok(call)
    }

    /// A request without headers and without a body.
    pub(crate) fn bare(method: &str, target: String) -> Result<Self, RemoteError> {
        let method = Method::from_bytes(method.as_bytes()).map_err(|error| invalid(error.to_string()))?;
        Ok(Self {
            route: String::new(),
            only_reads: method.is_safe(),
            is_repeated_without_reply: false,
            method,
            target,
            headers: HeaderMap::new(),
            body: Vec::new(),
            reach: Reach::Route,
            most_reply_bytes: MAX_BODY_BYTES,
            is_repeated_after: |_| false,
            signature: Box::default(),
        })
    }

    /// A copy that is not signed yet. The commit has none, because it is never repeated.
    pub(crate) fn copy(&self) -> Option<Self> {
        (self.route != COMMIT).then(|| Self { body: self.body.clone(), ..self.head() })
    }

    /// A copy without the body and the signature.
    pub(crate) fn head(&self) -> Self {
        Self {
            route: self.route.clone(),
            method: self.method.clone(),
            target: self.target.clone(),
            headers: self.headers.clone(),
            body: Vec::new(),
            signature: Box::default(),
            ..*self
        }
    }

    /// An error never quotes the value.
    pub(crate) fn set_header(&mut self, name: &str, value: &str) -> Result<(), RemoteError> {
        let header = HeaderName::try_from(name).ok().zip(HeaderValue::from_bytes(value.as_bytes()).ok());
        let (name, value) = header.ok_or_else(|| invalid(format!("the header {name} must be one line of text")))?;
        self.headers.insert(name, value);
        Ok(())
    }
}

fn check_arguments(
    route: &PartnerRoute,
    known: &[(&str, String)],
    arguments: &[(String, String)],
) -> Result<(), RemoteError> {
    for (name, value) in arguments {
        let shown: String = name.chars().take(100).collect();
        if known.iter().any(|(own, _)| own == name) || !route.placeholders().any(|wanted| wanted == name) {
            return Err(RemoteError::forbidden(format!("the route {} takes no argument {shown:?}", route.request)));
        }
        if value.len() > MAX_ARGUMENT_BYTES {
            return Err(invalid(format!("the argument {shown:?} has more than {MAX_ARGUMENT_BYTES} bytes")));
        }
    }
    Ok(())
}

/// Escapes a value. Some servers resolve dots and slashes even if they are escaped, so a plugin's value may have none.
fn in_url(placeholder: &str, value: &str) -> Result<String, RemoteError> {
    match placeholder {
        "name" => Ok(value.split('/').map(escaped).collect::<Vec<_>>().join("/")),
        "sha256_base64" => Ok(escaped(value)),
        _ if matches!(value, "" | "." | "..") || value.contains(['/', '\\']) => Err(RemoteError::forbidden(format!(
            "the argument {placeholder:?} could lead to another route, because it is empty, `.` or `..`, or has a \
             slash"
        ))),
        _ => Ok(escaped(value)),
    }
}

pub(crate) fn escaped(text: &str) -> String {
    utf8_percent_encode(text, RESERVED).to_string()
}

/// Escapes a value for a body of this media type.
fn in_body(media_type: &str, value: &str) -> String {
    if media_type.contains("json") {
        let quoted = serde_json::Value::from(value).to_string();
        quoted.get(1..quoted.len() - 1).unwrap_or_default().to_owned()
    } else if media_type.contains("xml") {
        value
            .replace('&', "&amp;")
            .replace('<', "&lt;")
            .replace('>', "&gt;")
            .replace('"', "&quot;")
            .replace('\'', "&apos;")
    } else if media_type.contains("urlencoded") {
        escaped(value)
    } else {
        value.to_owned()
    }
}

fn body(pieces: Vec<BodyPiece>, mut file: Option<NewFile>) -> Result<Vec<NewFile>, RemoteError> {
    let (mut parts, mut literal_bytes) = (Vec::new(), 0);
    for piece in pieces {
        parts.push(match piece {
            BodyPiece::Literal(bytes) => {
                literal_bytes += bytes.len();
                literal(bytes.into())
            }
            BodyPiece::File => file.take().ok_or_else(|| {
                RemoteError::forbidden("the file can be sent only once per attempt, by `stage` or `commit`")
            })?,
        });
    }
    if literal_bytes > MAX_BODY_BYTES {
        return Err(invalid(format!("a body can have at most {MAX_BODY_BYTES} bytes beside the file")));
    }
    Ok(parts)
}

/// A key that no delivery has, with which the status route is tested.
pub(crate) fn made_up_key() -> String {
    format!("{MADE_UP_KEY}{}", uuid::Uuid::new_v4())
}

/// Gives each placeholder of the status route this made-up key.
pub(crate) fn made_up_ids(terms: &ApiTerms, key: &str) -> ReplyFields {
    terms.status.iter().flat_map(PartnerRoute::placeholders).map(|name| (name.to_owned(), key.to_owned())).collect()
}

pub(crate) fn literal(bytes: Bytes) -> NewFile {
    NewFile { content: Content::Small(bytes), visibility: UploadVisibility::AtOnce }
}

const fn invalid(why: String) -> RemoteError {
    RemoteError::Invalid { why }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_takes_any_line_of_text() {
        let route = toml::from_str("request = 'GET /'\nheaders = { X-Name = '{name}' }").unwrap();
        let call = Call::compose(&route, &[("name", "Grüße.csv".to_owned())], ApiRequest::default(), None).unwrap();
        assert_eq!(call.headers["x-name"].as_bytes(), "Grüße.csv".as_bytes());
    }

    #[test]
    fn plg_04_no_argument_leads_out_of_its_route() {
        let route: PartnerRoute =
            toml::from_str("request = 'PUT /u/{id}/{name}'\nheaders = { X-Id = '{id}' }").unwrap();
        let target = |arguments: &[(&str, &str)]| {
            let arguments = arguments.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
            let request = ApiRequest { arguments, ..ApiRequest::default() };
            Call::compose(&route, &[("name", "in/a b.csv".to_owned())], request, None).ok().map(|call| call.target)
        };
        assert_eq!(target(&[("id", "7?x=%2F#")]).as_deref(), Some("/u/7%3Fx%3D%252F%23/in/a%20b.csv"));
        for id in ["", ".", "..", "7/commit", "7\\..", "7\r\nHost: other"] {
            assert_eq!(target(&[("id", id)]), None, "{id:?}");
        }
        for arguments in [&[][..], &[("id", "7"), ("name", "other")], &[("id", "7"), ("more", "x")]] {
            assert_eq!(target(arguments), None, "{arguments:?}");
        }
        let request = ApiRequest { body: vec![BodyPiece::File], ..ApiRequest::default() };
        assert!(Call::compose(&toml::from_str("request = 'GET /'").unwrap(), &[], request, None).is_err());
    }
}
