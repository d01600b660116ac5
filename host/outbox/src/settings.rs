//! The settings of an outbox drain: page size, timeouts, retry delays, and the limits after which an entry becomes a
//! dead letter.

use std::time::Duration;

/// How a dispatcher works.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DispatcherSettings {
    /// The name that is recorded on the claims, for people to read. It is unique to a process.
    pub owner: String,
    /// Entries that are claimed under one lease.
    pub page: u32,
    /// How long a page is kept from other dispatchers.
    pub lease: Duration,
    /// Longest wait for the broker's acknowledgment of a page.
    pub publish_timeout: Duration,
    /// The delay before an entry is retried after its first failure. It doubles with each further one.
    pub first_retry: Duration,
    pub longest_retry: Duration,
}

impl DispatcherSettings {
    /// The defaults: pages of ten, five seconds to publish one, a lease of a minute, retries from one second to five minutes.
    pub fn new(owner: impl Into<String>) -> Self {
        Self {
            owner: owner.into(),
            page: 10,
            lease: Duration::from_mins(1),
            publish_timeout: Duration::from_secs(5),
            first_retry: Duration::from_secs(1),
            longest_retry: Duration::from_mins(5),
        }
    }
}

/// Refuses settings under which entries would be emitted twice without need, or never.
pub fn check_settings(settings: &DispatcherSettings) -> Result<(), DispatcherError> {
    let DispatcherSettings { page, lease, publish_timeout, .. } = *settings;
    if page == 0 {
        return Err(DispatcherError::EmptyPage);
    }
    if lease <= publish_timeout {
        return Err(DispatcherError::LeaseTooShort { lease, page, publish_timeout });
    }
    Ok(())
}

/// Why a dispatcher cannot work as it is set up.
#[derive(Debug, thiserror::Error)]
pub enum DispatcherError {
    #[error("the dispatcher's page size is 0; it must be at least 1")]
    EmptyPage,
    /// Never returned, because the outbox in PostgreSQL can always claim.
    #[error("claim leases are on, but this outbox cannot claim; turn them off, and run only one dispatcher")]
    CannotClaim,
    #[error(
        "the dispatcher's lease of {lease:?} must be longer than the {publish_timeout:?} that publishing a page may take, or its {page} entries could be published twice"
    )]
    LeaseTooShort { lease: Duration, page: u32, publish_timeout: Duration },
}

/// When an entry is given up and becomes a dead letter. A limit of `None` means never.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DrainPolicy {
    pub claim_leases: bool,
    /// How many claims on an entry may end without a recorded result.
    pub max_claims: Option<i32>,
    pub max_failures: Option<i32>,
}

impl Default for DrainPolicy {
    fn default() -> Self {
        Self { claim_leases: true, max_claims: Some(5), max_failures: Some(5) }
    }
}
