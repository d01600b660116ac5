//! The values and errors that both brokers return.

use std::error::Error;

use uuid::Uuid;
use waybill_store::StoreError;

/// A wake-up that this worker holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Wakeup {
    pub message: Uuid,
    pub job: Uuid,
    /// The job's destination when the wake-up was published. The job's row has the current one.
    pub destination: Uuid,
    /// How often it has been received, this time included.
    pub deliveries: i32,
    pub(crate) hold: Hold,
}

impl Wakeup {
    /// Returns the id of the wake-up's row if the database is the broker, so that the claim can delete that row itself.
    pub fn row_id(&self) -> Option<Uuid> {
        matches!(self.hold, Hold::Row(_)).then_some(self.message)
    }
}

/// What proves that a worker holds a wake-up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Hold {
    Row(Uuid),
    /// The NATS subject to which the acknowledgment is sent.
    Reply(String),
}

/// What the broker said to a publish. Each means that the outbox entry is done.
#[must_use]
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Published {
    Accepted,
    /// It has this message id already.
    Duplicate,
    /// The job is gone or not queued; whatever queues it again writes a wake-up of its own.
    NothingToWake,
}

/// Why the broker did not do what was asked. Each may be tried again.
#[derive(Debug, thiserror::Error)]
pub enum BrokerError {
    #[error(
        "{act}: the server that queues wake-ups (PostgreSQL or NATS) could not be reached, and nothing was sent; check that it is running and accepts this login"
    )]
    Unreachable { act: &'static str, source: Box<dyn Error + Send + Sync> },
    #[error("{act}: the reply of the server that queues wake-ups was lost; the request may have succeeded")]
    Unanswered { act: &'static str, source: Box<dyn Error + Send + Sync> },
    #[error("{act}: the server that queues wake-ups refused it")]
    Refused { act: &'static str, source: Box<dyn Error + Send + Sync> },
}

impl BrokerError {
    /// A stable code for the outbox and for metrics.
    pub const fn code(&self) -> &'static str {
        match self {
            Self::Unreachable { .. } => "broker_unreachable",
            Self::Unanswered { .. } => "broker_unanswered",
            Self::Refused { .. } => "broker_refused",
        }
    }

    pub(crate) fn of(act: &'static str, error: StoreError) -> Self {
        let source = Box::new(error);
        match *source {
            StoreError::NeverSent { .. } => Self::Unreachable { act, source },
            StoreError::MaybeCommitted { .. } => Self::Unanswered { act, source },
            StoreError::Answered { .. } | StoreError::Unreadable { .. } => Self::Refused { act, source },
        }
    }
}
