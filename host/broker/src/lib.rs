//! Carries job notifications, called wake-ups, from the outbox to workers.
//!
//! A wake-up is only a hint. It names a job, and the worker reads everything else from the job's row. The dispatcher
//! publishes the outbox's entries, and workers receive them. The broker is either the database or NATS.
//!
//! - A message has the id of its outbox row, so publishing it again makes no second wake-up until the first is settled,
//!   which means acknowledged and deleted.
//! - A worker receives wake-ups only for the destinations that it serves.
//! - A wake-up that is neither settled nor handed back is delivered again when its visibility timeout (`hold`) ends.
//! - Notifications only shorten the wait. Polling finds everything without them.
//!
//! A wake-up may be received more than once, and its job may no longer be queued by then.

mod nats;
mod nats_settings;
mod publisher;
mod receiver;
mod wakeup;

pub use nats::Nats;
pub use nats_settings::NatsSettings;
pub use publisher::Publisher;
pub use receiver::{Receiver, Subscription};
pub use wakeup::{BrokerError, Published, Wakeup};
