//! Refusals and failures as `application/problem+json` (RFC 9457).

use axum::http::{StatusCode, header};
use axum::response::{AppendHeaders, IntoResponse, Response};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use waybill_operations::actions::{command_line, http};
use waybill_operations::{Action, Message, OperationError, Refusal, RefusalKind, Segment};
use waybill_store::StoreError;

pub(crate) struct Problem(pub Box<ProblemDocument>);

/// Why a request was not done.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Problem")]
pub(crate) struct ProblemDocument {
    /// `urn:waybill:problem:` and the code.
    #[serde(rename = "type")]
    kind: String,
    pub title: String,
    pub status: u16,
    /// Stable; the `outcome` that the command line prints.
    pub code: String,
    pub detail: String,
    /// What to do.
    next: String,
    /// What `detail` suggests.
    actions: Vec<Action>,
    /// The same request, with the same key, may succeed later.
    retry: bool,
    /// Such as the `job` that has the delivery key already.
    about: Map<String, Value>,
    /// `detail` with commands in place of requests, where they differ.
    #[serde(skip_serializing_if = "Option::is_none")]
    terminal: Option<String>,
}

/// What each status means, and what to do.
pub(crate) const fn advice(status: u16) -> &'static str {
    match status {
        401 => "Send a valid token as `Authorization: Bearer TOKEN`. `waybill token create` makes one.",
        403 => "Use a token or a host that is allowed to do this. GET /v1/me shows your roles.",
        404 => "Check the path, the id and the tenant.",
        409 => "The request is not possible in the current state. See `detail` for the next step.",
        412 | 428 => "Read the job again, and send its ETag as If-Match.",
        413 => "Send a smaller body.",
        422 => "Use a new Idempotency-Key for a different request.",
        429 | 503 => AGAIN,
        _ => "Correct the request; /v1/docs describes it.",
    }
}

const AGAIN: &str =
    "Wait as long as Retry-After says, then repeat the request. A change must keep its Idempotency-Key.";

impl Problem {
    pub fn new(status: u16, code: &str, detail: impl Into<String>) -> Self {
        Self(Box::new(ProblemDocument {
            kind: format!("urn:waybill:problem:{code}"),
            title: StatusCode::from_u16(status)
                .ok()
                .and_then(|status| status.canonical_reason())
                .unwrap_or(code)
                .to_owned(),
            status,
            code: code.to_owned(),
            detail: detail.into(),
            next: advice(status).to_owned(),
            actions: Vec::new(),
            retry: matches!(status, 429 | 503),
            about: Map::new(),
            terminal: None,
        }))
    }

    pub fn status(&self) -> StatusCode {
        StatusCode::from_u16(self.0.status).unwrap_or(StatusCode::SERVICE_UNAVAILABLE)
    }
}

impl From<OperationError> for Problem {
    fn from(error: OperationError) -> Self {
        let Refusal { kind, code, message, details } = error.into();
        let status = match (kind, code.as_str()) {
            (RefusalKind::Invalid, "TooLarge") => 413,
            (RefusalKind::Invalid, _) => 400,
            (RefusalKind::Forbidden, _) => 403,
            (RefusalKind::NotFound, _) => 404,
            (RefusalKind::Conflict, "NotChanged" | "NotAsRecorded") => 412,
            (RefusalKind::Conflict, "OtherContent") => 422,
            (RefusalKind::Conflict | RefusalKind::TryAgain, _) => 409,
            (RefusalKind::Unavailable, _) => 503,
        };
        let Self(mut problem) = Self::new(status, &code, http::message(&message));
        problem.terminal = Some(command_line::message(&message)).filter(|text| *text != problem.detail);
        problem.actions = message
            .0
            .into_iter()
            .filter_map(|segment| {
                if let Segment::Action(action) | Segment::NamedAction(action, _) = segment {
                    Some(action)
                } else {
                    None
                }
            })
            .collect();
        problem.about = details;
        problem.retry |= kind == RefusalKind::TryAgain;
        if let Some(next) = problem.actions.last().map(http::request).or(problem.retry.then(|| AGAIN.to_owned())) {
            problem.next = next;
        }
        Self(problem)
    }
}

impl From<StoreError> for Problem {
    fn from(error: StoreError) -> Self {
        OperationError::from(error).into()
    }
}

/// For the command line.
impl From<ProblemDocument> for Refusal {
    fn from(problem: ProblemDocument) -> Self {
        let kind = match problem.status {
            401 | 500.. => RefusalKind::Unavailable,
            _ if problem.retry => RefusalKind::TryAgain,
            403 => RefusalKind::Forbidden,
            404 => RefusalKind::NotFound,
            409 | 412 | 422 => RefusalKind::Conflict,
            _ => RefusalKind::Invalid,
        };
        let advice = if problem.status == 401 { "; sign in with `waybill login`" } else { "" };
        Self {
            kind,
            code: problem.code,
            message: Message::new(problem.terminal.unwrap_or(problem.detail) + advice),
            details: problem.about,
        }
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let headers = [
            self.0.retry.then_some((header::RETRY_AFTER, "1")),
            (self.0.status == 401).then_some((header::WWW_AUTHENTICATE, "Bearer")),
        ];
        let body = format!("{}\n", json!(self.0));
        (
            self.status(),
            [(header::CONTENT_TYPE, "application/problem+json")],
            AppendHeaders(headers.into_iter().flatten()),
            body,
        )
            .into_response()
    }
}
