//! How a call into a plugin can end without a result.

use waybill_rules::job::remedy::Remedy;

/// How a call ended that brought no result. Texts in it that are the guest's are bounded, and quoted as the guest's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// A stop request ended the call, before cutoff 2.
    #[error("the call was stopped on request")]
    Stopped,
    /// The guest returned a failure of the contract.
    #[error("the plugin failed ({kind}): {text:?}")]
    Failed {
        kind: FailureKind,
        /// The guest's own words.
        text: String,
    },
    /// The guest crashed.
    #[error("the plugin trapped: {}", message.lines().next().unwrap_or_default())]
    Trapped {
        /// The exception or panic, or else the trap. Lines below the first, which only authors need, say where it came from.
        message: String,
    },
    #[error("the plugin did not finish within {seconds} s ({limit} under [limits] in partner.toml)")]
    TimedOut { seconds: u64, limit: &'static str },
    #[error("the plugin exceeded its limit of {limit}: {detail}")]
    Limit { limit: LimitKind, detail: String },
    /// The guest returned something that the contract or the manifest does not allow.
    #[error("the plugin violated its contract: {what}")]
    Broke { what: String },
    /// The host could not do its part. Nothing is said of the plugin, whatever it made of that.
    #[error("the host could not serve the plugin: {what}")]
    Host { what: String, remedy: Remedy },
}

impl CallError {
    /// A fault of the host that another attempt may not meet.
    pub(crate) fn host(what: impl Into<String>) -> Self {
        Self::Host { what: what.into(), remedy: Remedy::AnotherAttempt }
    }

    /// For the plugin's author: the sentence, with the lines below it that say where a trap came from.
    pub fn with_places(&self) -> String {
        match self {
            Self::Trapped { message } => format!("the plugin trapped: {message}"),
            Self::Stopped
            | Self::Failed { .. }
            | Self::TimedOut { .. }
            | Self::Limit { .. }
            | Self::Broke { .. }
            | Self::Host { .. } => self.to_string(),
        }
    }
}

/// What the guest was told of that must not be swallowed: a file that came of it is not whole.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Fault {
    /// Of the host, or of what it stands on.
    Host { what: String, remedy: Remedy },
    /// Of the query or its data: rows are missing, and will be missing again.
    Rows { what: String },
}

/// The kinds of failures in the contract.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum FailureKind {
    Stopped,
    Forbidden,
    Refused,
    Unknown,
    Invalid,
    Other,
}

impl std::fmt::Display for FailureKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(match self {
            Self::Stopped => "stopped",
            Self::Forbidden => "forbidden",
            Self::Refused => "refused",
            Self::Unknown => "unknown",
            Self::Invalid => "invalid",
            Self::Other => "other",
        })
    }
}

/// What a call may take only so much of.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum LimitKind {
    Memory,
    /// Depth of calls.
    Stack,
    /// Size of the built file.
    Output,
    /// Host objects held at once.
    Handles,
    /// Bytes that one host call carries.
    HostCall,
}

impl std::fmt::Display for LimitKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(match self {
            Self::Memory => "memory",
            Self::Stack => "stack depth",
            Self::Output => "output",
            Self::Handles => "host objects",
            Self::HostCall => "bytes in one host call",
        })
    }
}

/// Why the host itself ended a call from inside.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HostTrap {
    #[error("limit of {limit}: {detail}")]
    Limit { limit: LimitKind, detail: String },
    #[error("{0}")]
    Host(String),
}
