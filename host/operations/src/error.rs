//! The errors of operations, and the refusals that clients get.

use std::error::Error as _;

use serde_json::{Map, Value};
use waybill_store::StoreError;

use crate::actions::action::Action;
use crate::actions::command_line;
use crate::actions::message::Message;

#[derive(Debug, thiserror::Error)]
pub enum OperationError {
    #[error("{}: {}", .0.code, command_line::message(&.0.message))]
    Refused(Refusal),
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The database failed while a job was created.
    #[error("it is not known whether the job was created; {}", command_line::message(.advice))]
    CreationUnknown { advice: Message, source: StoreError },
    #[error(
        "the bundle's record in the database was written by another version of this program; restart a host with the bundle"
    )]
    Document(#[from] serde_json::Error),
    #[error(transparent)]
    Plugins(#[from] waybill_plugin::PluginError),
    #[error("the partners directory could not be read")]
    Interrupted(#[from] tokio::task::JoinError),
}

/// A request that was not carried out, and why.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Refusal {
    pub kind: RefusalKind,
    /// A stable code for programs.
    pub code: String,
    /// The reason, and what to do next.
    pub message: Message,
    /// Further fields for programs.
    pub details: Map<String, Value>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum RefusalKind {
    NotFound,
    /// Not possible in the current state.
    Conflict,
    /// The same request may succeed later.
    TryAgain,
    /// The request itself is wrong.
    Invalid,
    Forbidden,
    /// The database or the host failed.
    Unavailable,
}

impl From<OperationError> for Refusal {
    /// Converts an error for a remote client, who is told what failed but not the causes. The causes are logged.
    fn from(error: OperationError) -> Self {
        let cause = std::iter::successors(error.source(), |&cause| cause.source()).last().map(ToString::to_string);
        let message = match error {
            OperationError::Refused(refusal) => return refusal,
            OperationError::CreationUnknown { advice, .. } => {
                Message([Message::new("it is not known whether the job was created; ").0, advice.0].concat())
            }
            error => Message::new(error.to_string()),
        };
        tracing::error!(error = command_line::message(&message), cause, "a request failed");
        Self { kind: RefusalKind::Unavailable, code: "Unavailable".to_owned(), message, details: Map::new() }
    }
}

impl OperationError {
    pub fn conflict(code: &'static str, message: Message) -> Self {
        Self::refused(RefusalKind::Conflict, code, message)
    }

    pub fn try_again(code: &'static str, message: Message) -> Self {
        Self::refused(RefusalKind::TryAgain, code, message)
    }

    pub fn not_found(code: &'static str, message: Message) -> Self {
        Self::refused(RefusalKind::NotFound, code, message)
    }

    pub fn invalid(why: impl Into<String>) -> Self {
        Self::refused(RefusalKind::Invalid, "Invalid", Message::new(why))
    }

    pub fn refused(kind: RefusalKind, code: &'static str, message: Message) -> Self {
        Self::Refused(Refusal { kind, code: code.to_owned(), message, details: Map::new() })
    }

    /// Adds a detail to a refusal, unless it has one of that name.
    #[must_use]
    pub fn with(mut self, name: &str, value: impl Into<Value>) -> Self {
        if let Self::Refused(refusal) = &mut self {
            refusal.details.entry(name).or_insert_with(|| value.into());
        }
        self
    }

    /// The error for a failed write. If the write may have committed, the person is told to run `check` to find out.
    pub(crate) fn of_write(error: StoreError, check: Action) -> Self {
        match error {
            StoreError::MaybeCommitted { .. } => {
                let text = "The connection to the database was lost, so it is not known whether this was written. Check before you try again: ";
                Self::try_again("NotKnown", Message::new(text).action(check))
            }
            StoreError::NeverSent { .. } | StoreError::Answered { .. } | StoreError::Unreadable { .. } => error.into(),
        }
    }
}
