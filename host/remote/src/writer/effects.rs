//! What a failed request says about its effect at the partner's server.

use waybill_rules::job::evidence::Answer;

use crate::error::{CreateError, RemoteError};

pub(super) fn create_failure(CreateError { may_exist, error }: CreateError) -> RemoteError {
    if may_exist { unfinished(error) } else { error }
}

/// Turns a failure after the name was created into an unknown effect. A refusal would claim that nothing was created.
pub(super) fn unfinished(error: RemoteError) -> RemoteError {
    match error {
        RemoteError::Unknown { .. } => error,
        other => RemoteError::Unknown { why: format!("the file was created but not finished: {other}") },
    }
}

/// The reply to record for a request whose effect matters, or `None` if the request was provably never sent.
pub(super) fn recorded_reply(requested: &Result<(), RemoteError>) -> Option<Answer> {
    match requested {
        Ok(()) => Some(Answer::Acknowledged),
        Err(RemoteError::Refused { code, text }) => Some(Answer::Refused { code: *code, text: text.clone() }),
        Err(RemoteError::Unknown { why }) => Some(Answer::Unanswered { why: why.clone() }),
        Err(
            RemoteError::NotSent { .. }
            | RemoteError::Stopped
            | RemoteError::Forbidden { .. }
            | RemoteError::Invalid { .. },
        ) => None,
    }
}

pub(super) fn wrong_size(shown: u64, bytes: u64) -> RemoteError {
    RemoteError::Refused { code: None, text: format!("after the upload the server shows {shown} bytes of {bytes}") }
}
