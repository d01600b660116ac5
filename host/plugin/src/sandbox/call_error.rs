//! The ways in which a call into a plugin can fail.

use waybill_rules::job::remedy::Remedy;
use waybill_rules::placeholders::Calendar;
use waybill_rules::stored_text::{PLUGIN_FAILED, PLUGIN_TRAPPED, PLUGIN_VIOLATED};

/// Why a call returned no result. Texts from the plugin are bounded in length.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// A stop request ended the call, before cutoff 2.
    #[error("the call was stopped on request")]
    Stopped,
    /// The plugin returned a failure.
    #[error("{PLUGIN_FAILED} ({kind}): {text:?}")]
    Failed {
        kind: FailureKind,
        /// The plugin's own message.
        text: String,
    },
    /// The plugin crashed.
    #[error("{PLUGIN_TRAPPED}: {}", message.lines().next().unwrap_or_default())]
    Trapped {
        /// The exception or panic, or else the trap. Further lines hold the stack trace, which only authors need.
        message: String,
    },
    #[error("the plugin did not finish within {seconds} s ({limit} under [limits] in partner.toml)")]
    TimedOut { seconds: u64, limit: &'static str },
    #[error("the plugin exceeded its limit of {limit}: {detail}")]
    Limit { limit: LimitKind, detail: String },
    /// The plugin returned something that the plugin interface or the manifest does not allow.
    #[error("{PLUGIN_VIOLATED} the plugin interface: {what}")]
    Broke { what: String },
    /// The host could not do its part. The plugin is not to blame, however it reacted.
    #[error("the host could not serve the plugin: {what}")]
    Host { what: String, remedy: Remedy },
}

impl CallError {
    /// A fault of the host that may be gone at the next attempt.
    pub(crate) fn host(what: impl Into<String>) -> Self {
        Self::Host { what: what.into(), remedy: Remedy::AnotherAttempt }
    }

    pub(crate) fn invalid(text: impl Into<String>) -> Self {
        Self::Failed { kind: FailureKind::Invalid, text: text.into() }
    }

    /// The same error, whose text begins with the file that it is about.
    pub(crate) fn about(mut self, subject: &str) -> Self {
        match &mut self {
            Self::Failed { text, .. }
            | Self::Trapped { message: text }
            | Self::Limit { detail: text, .. }
            | Self::Broke { what: text }
            | Self::Host { what: text, .. } => *text = format!("{subject}: {text}"),
            Self::Stopped | Self::TimedOut { .. } => {}
        }
        self
    }

    /// True if the call needed a working day beyond the end of the destination's calendar.
    pub fn is_beyond_calendar(&self) -> bool {
        matches!(self, Self::Failed { text, .. } if text.contains(Calendar::ENDED))
    }

    /// The message together with the stack trace of a trap, for the plugin's author.
    pub fn with_places(&self) -> String {
        match self {
            Self::Trapped { message } => format!("{PLUGIN_TRAPPED}: {message}"),
            Self::Stopped
            | Self::Failed { .. }
            | Self::TimedOut { .. }
            | Self::Limit { .. }
            | Self::Broke { .. }
            | Self::Host { .. } => self.to_string(),
        }
    }
}

/// A failed host call that the plugin must not ignore, because its file would be incomplete.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum HostCallFault {
    /// The host failed, or a service that it depends on.
    Host { what: String, remedy: Remedy },
    /// The query or its data is at fault, so the rows would be missing at the next attempt too.
    Rows { what: String },
}

/// The kinds of failure in the plugin interface.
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

/// The resources that are limited for each call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum LimitKind {
    Memory,
    Stack,
    Output,
    Handles,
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

/// Why the host ended a call from within a host function.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HostTrap {
    #[error("limit of {limit}: {detail}")]
    Limit { limit: LimitKind, detail: String },
    #[error("{0}")]
    Host(String),
}
