//! The failures at a partner's server, classified by what they mean for the delivery.
//!
//! Each transport classifies a failure where its cause is known. No caller decides anything from an error's text.

use crate::account::endpoint::SecretRef;

/// A remote call that did not succeed. The variant says what is known about its effect.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RemoteError {
    /// The attempt was asked to stop; the call was not waited for.
    #[error("the attempt was asked to stop")]
    Stopped,
    /// The host's own rules refuse the call. Nothing was sent.
    #[error("the call is not allowed: {why}")]
    Forbidden { why: String },
    /// An argument makes no sense. Nothing was sent.
    #[error("the argument is invalid: {why}")]
    Invalid { why: String },
    /// The request never reached the wire.
    #[error("nothing was sent: {why}")]
    NotSent { why: String },
    /// The partner's server refused. `code` is the number of a [`Refusal`], or another status of an SFTP server. It is
    /// `None` if the host itself found an error in the server's work, such as a wrong size.
    #[error("the partner's server refused{}: {text}", status_suffix(*.code))]
    Refused { code: Option<u32>, text: String },
    /// The request may have taken effect, now or later.
    #[error("it is not known whether the request took effect: {why}")]
    Unknown { why: String },
}

/// The kinds of refusal that the host tells apart. Each transport maps its own replies to them.
///
/// Evidence, server checks and recordings store a kind as its number, so the numbers never change. They are those that
/// SFTP has for the same meanings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    /// The name does not exist. This is the only reply that proves absence.
    Absent = 2,
    /// The account lacks a permission.
    Denied = 3,
    /// The server gave no reason, or one that has no kind of its own.
    Other = 4,
    /// The server does not have this request or option.
    Unsupported = 8,
    /// The name is taken.
    Exists = 11,
    DiskFull = 14,
    QuotaExceeded = 15,
}

impl Refusal {
    pub const fn code(self) -> u32 {
        self as u32
    }

    /// The kind that a stored number stands for.
    pub fn of_code(code: Option<u32>) -> Option<Self> {
        [Self::Absent, Self::Denied, Self::Other, Self::Unsupported, Self::Exists, Self::DiskFull, Self::QuotaExceeded]
            .into_iter()
            .find(|kind| Some(kind.code()) == code)
    }
}

impl RemoteError {
    /// A reply which guarantees that nothing was done. `text` has the server's own message.
    pub(crate) fn refused(kind: Refusal, text: impl Into<String>) -> Self {
        Self::Refused { code: Some(kind.code()), text: text.into() }
    }

    /// The kind of the server's refusal, if this is one of a known kind.
    pub fn refusal(&self) -> Option<Refusal> {
        if let Self::Refused { code, .. } = self { Refusal::of_code(*code) } else { None }
    }

    /// True if the server said that the name does not exist.
    pub fn says_absent(&self) -> bool {
        self.refusal() == Some(Refusal::Absent)
    }

    /// True if the server replied with a refusal.
    pub fn is_refusal(&self) -> bool {
        matches!(self, Self::Refused { .. })
    }

    /// The file is too large for the store, so nothing was sent.
    pub(crate) fn too_large(bytes: u64, largest: u64) -> Self {
        Self::NotSent {
            why: format!(
                "the file has {bytes} bytes, but this store accepts at most {largest}; split the export into smaller files, or agree on another place with the partner"
            ),
        }
    }

    /// True if the server will keep refusing until a person changes something: a folder is missing, the account lacks a
    /// permission, or the request is not supported. A full disk does not count, because the partner may free space.
    pub fn needs_attention(&self) -> bool {
        matches!(self.refusal(), Some(Refusal::Absent | Refusal::Denied | Refusal::Unsupported))
    }

    /// A read-back found more than the `most` bytes that were expected.
    pub(crate) fn longer_than(most: u64) -> Self {
        Self::Invalid { why: format!("the file is longer than {most} bytes") }
    }

    pub(crate) fn job_lost() -> Self {
        Self::NotSent { why: "the job was taken over from this attempt".to_owned() }
    }

    pub(crate) fn forbidden(why: impl Into<String>) -> Self {
        Self::Forbidden { why: why.into() }
    }
}

fn status_suffix(code: Option<u32>) -> String {
    code.map_or_else(String::new, |code| format!(" with status {code}"))
}

/// The phrase that says that a directory has left its mount. Such a message has its own advice.
pub const NOT_MOUNTED: &str = "is no longer mounted";

fn not_reached(why: &str) -> String {
    if why.contains(NOT_MOUNTED) {
        format!("cannot be reached: {why}")
    } else if why.contains(crate::transport::asked_wait::ASKED_TO_WAIT) {
        format!("is not being contacted for now: {why}")
    } else {
        format!("cannot be reached: {why}; check the address in destinations.toml and the network")
    }
}

/// Why no session could be opened. Nothing was written at the partner's server.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConnectError {
    /// The failure may be temporary, so the caller can try again later.
    #[error("{server} {}", not_reached(why))]
    Unreachable { server: String, why: String },
    /// The server's key is not pinned.
    #[error(
        "{server} presented an unknown host key, {fingerprint}; if the partner confirms it, add \"{line}\" to `host_keys` of this destination in destinations.toml"
    )]
    HostKey { server: String, fingerprint: String, line: String },
    /// The server does not accept the credential.
    #[error(
        "{server} rejects the login of user {user:?} with the {secret}; it accepts: {accepts}. Have the partner check the account, or correct `user` or the secret in destinations.toml"
    )]
    Credential { server: String, user: String, secret: SecretRef, accepts: String },
    /// The secret could not be read on this host.
    #[error("the {secret} cannot be used: {why}")]
    SecretMissing { secret: SecretRef, why: String },
    /// The server responds, but cannot be used with these settings.
    #[error("{server} cannot serve this destination: {why}")]
    Protocol { server: String, why: String },
}

impl ConnectError {
    /// True if a person must fix something, and false if waiting may help.
    pub fn needs_attention(&self) -> bool {
        match self {
            Self::Unreachable { .. } => false,
            Self::HostKey { .. } | Self::Credential { .. } | Self::SecretMissing { .. } | Self::Protocol { .. } => true,
        }
    }
}

/// A file could not be created completely.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{error}")]
pub struct CreateError {
    /// False only if it is certain that this request created nothing.
    pub may_exist: bool,
    pub error: RemoteError,
}

impl CreateError {
    /// The request that creates the name failed, so a file may exist only if the effect of that request is unknown.
    pub(crate) fn of_create_request(error: RemoteError) -> Self {
        Self { may_exist: matches!(error, RemoteError::Unknown { .. }), error }
    }
}
