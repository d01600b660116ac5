//! Classifies failed requests by what is known about their effect.
//!
//! Only a reply that guarantees that nothing was done is a refusal. After anything else the request may have taken
//! effect: a server error (5xx), "slow down", silence, or a connection that broke after the request had begun.

use waybill_rules::stored_text::ANSWERED;

use crate::error::{Refusal, RemoteError};
use crate::transport::dial::DialError;
use crate::transport::readable::excerpt;

/// Why a request failed. It passes through the library `object_store` inside that library's error.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RequestFailure {
    /// No byte of the request was sent.
    #[error("{0}")]
    NotSent(String),
    /// A person must fix something, such as an untrusted certificate or a missing credential. No byte of the request
    /// was sent.
    #[error("{0}")]
    Misconfigured(String),
    /// The request had begun, and what came of it is not known.
    #[error("{0}")]
    Interrupted(String),
    #[error(transparent)]
    Reply(ErrorReply),
}

/// A store's reply with an error status. Its texts are shortened.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{status} {code}{}{message}", if message.is_empty() { "" } else { ": " })]
pub(crate) struct ErrorReply {
    pub status: u16,
    /// The store's name of the error. It is empty if the reply had no body.
    pub code: String,
    pub message: String,
}

impl From<DialError> for RequestFailure {
    fn from(error: DialError) -> Self {
        if error.is_permanent { Self::Misconfigured(error.why) } else { Self::NotSent(error.why) }
    }
}

impl RequestFailure {
    pub(super) fn classify(&self) -> RemoteError {
        match self {
            Self::NotSent(why) | Self::Misconfigured(why) => RemoteError::NotSent { why: why.clone() },
            Self::Interrupted(why) => RemoteError::Unknown { why: why.clone() },
            Self::Reply(reply) => classify_reply(reply),
        }
    }
}

impl ErrorReply {
    /// Reads the store's error document, if there is one.
    pub(super) fn read(status: u16, body: &[u8]) -> Self {
        let text = String::from_utf8_lossy(body);
        let of = |tag: &str| element(&text, tag).unwrap_or_default();
        // Azure ends each message with the request's id and time, which would make equal failures look different.
        let message = of("Message").split("\nRequestId:").next().unwrap_or_default();
        // Azure's message is the same for every kind of signature error.
        let message =
            element(&text, "AuthenticationErrorDetail").and_then(|detail| detail.lines().next()).unwrap_or(message);
        Self { status, code: excerpt(of("Code")), message: excerpt(message) }
    }
}

/// The text of the first XML element with this tag, as it is written.
pub(super) fn element<'a>(document: &'a str, tag: &str) -> Option<&'a str> {
    Some(document.split_once(&format!("<{tag}>"))?.1.split_once('<')?.0)
}

/// The failure inside an error of the library, or `None` if the library itself raised the error.
pub(super) fn request_failure(error: &object_store::Error) -> Option<&RequestFailure> {
    let mut cause: Option<&(dyn std::error::Error + 'static)> = Some(error);
    while let Some(error) = cause {
        if let Some(failure) = error.downcast_ref::<RequestFailure>() {
            return Some(failure);
        }
        cause = error.source();
    }
    None
}

pub(super) fn classify(error: &object_store::Error) -> RemoteError {
    match (request_failure(error), error) {
        (Some(failure), _) => failure.classify(),
        (None, object_store::Error::InvalidPath { source }) => {
            RemoteError::Invalid { why: format!("an object cannot have this name: {source}") }
        }
        (None, error) => {
            RemoteError::Unknown { why: format!("the answer cannot be read: {}", excerpt(&error.to_string())) }
        }
    }
}

/// True for the refusal with which S3 gives up on a request whose content has stopped coming.
pub(super) fn has_stalled(error: &RemoteError) -> bool {
    matches!(error, RemoteError::Refused { text, .. } if text.starts_with("400 RequestTimeout"))
}

fn classify_reply(reply: &ErrorReply) -> RemoteError {
    let kind = match (reply.status, reply.code.as_str()) {
        (404, "NoSuchKey" | "BlobNotFound") => Refusal::Absent,
        // Some stores report a failed condition with 304, as they would for a read. Azure has a 403 for a credential
        // that may only create.
        (412 | 304, _) | (409, "BlobAlreadyExists") | (403, "UnauthorizedBlobOverwrite") => Refusal::Exists,
        (507, "XMinioStorageFull") => Refusal::DiskFull,
        (400, "XMinioAdminBucketQuotaExceeded") | (403, "QuotaExceeded") => Refusal::QuotaExceeded,
        (401 | 403, _) => Refusal::Denied,
        // The store does not support the method, a header or an option, and did not try the request.
        (405 | 501, _)
        | (
            400,
            "InvalidRequest"
            | "InvalidArgument"
            | "AccessControlListNotSupported"
            | "KMS.NotFoundException"
            | "KMS.DisabledException",
        ) => Refusal::Unsupported,
        // 409: another write of the same name was under way, and this one was not done. A missing bucket is no missing
        // object.
        (301 | 307 | 308 | 400 | 404 | 409 | 411 | 413 | 416, _) => Refusal::Other,
        _ => return RemoteError::Unknown { why: format!("the store {ANSWERED} {reply}") },
    };
    RemoteError::refused(kind, reply.to_string())
}

#[cfg(test)]
mod tests {
    use object_store::client::{HttpError, HttpErrorKind};

    use super::*;

    fn wrapped(failure: RequestFailure) -> object_store::Error {
        let source = Box::new(HttpError::new(HttpErrorKind::Unknown, failure));
        object_store::Error::Generic { store: "S3", source }
    }

    fn classified(status: u16, code: &str) -> RemoteError {
        let body = format!("<?xml version='1.0'?><Error><Code>{code}</Code><Message>words\n</Message></Error>");
        classify(&wrapped(RequestFailure::Reply(ErrorReply::read(status, body.as_bytes()))))
    }

    #[test]
    fn only_an_unambiguous_reply_counts_as_a_refusal() {
        assert!(classified(404, "NoSuchKey").says_absent());
        for (status, code) in [
            (404, "NoSuchBucket"),
            (404, ""),
            (403, "AccessDenied"),
            (409, "ConditionalRequestConflict"),
            (400, "BadDigest"),
            (404, "ContainerNotFound"),
            (507, "XMinioStorageFull"),
        ] {
            let error = classified(status, code);
            assert!(error.is_refusal() && !error.says_absent(), "{error}");
        }
        let exists = classified(412, "PreconditionFailed");
        let text = "412 PreconditionFailed: words ".to_owned();
        assert_eq!(exists, RemoteError::refused(Refusal::Exists, text));
        for (status, code) in
            [(500, "InternalError"), (503, "SlowDown"), (429, ""), (408, ""), (502, ""), (504, ""), (507, "")]
        {
            let error = classified(status, code);
            assert!(matches!(error, RemoteError::Unknown { .. }), "{error}");
        }
        let cut = classify(&wrapped(RequestFailure::Interrupted("reset".to_owned())));
        assert!(matches!(cut, RemoteError::Unknown { .. }), "{cut}");
        let not_sent = classify(&wrapped(RequestFailure::NotSent("refused".to_owned())));
        assert!(matches!(not_sent, RemoteError::NotSent { .. }), "{not_sent}");
    }

    #[test]
    fn azures_detail_of_a_refused_signature_is_quoted_without_the_signed_text() {
        let body = "<Error><Code>AuthenticationFailed</Code><Message>Server failed to authenticate the request.</Message>\
            <AuthenticationErrorDetail>Signature did not match.\nsigned text</AuthenticationErrorDetail></Error>";
        assert_eq!(ErrorReply::read(403, body.as_bytes()).message, "Signature did not match.");
    }

    #[test]
    fn an_answer_that_the_library_cannot_read_may_have_had_an_effect() {
        let unread = object_store::Error::Generic { store: "S3", source: "no ETag".into() };
        assert!(matches!(classify(&unread), RemoteError::Unknown { .. }));
    }
}
