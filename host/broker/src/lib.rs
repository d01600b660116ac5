//! Wake-ups on their way from the outbox to a worker.
//!
//! A wake-up is a hint: it names a job to look at, and everything starts from the job's row. Neighbours: the dispatcher
//! publishes what the outbox holds, workers receive, and the store keeps the rows of the broker that is the database.
//!
//! Rules kept here:
//! - A message's id is its outbox row's, so that publishing again after a lost answer makes no second wake-up while the
//!   first is unsettled.
//! - A worker receives only for the destinations that it serves.
//! - What is neither settled nor handed back comes again when the worker's hold ends, however often.
//! - Notifications only shorten the wait; polling finds everything without them.
//!
//! Not promised: that a wake-up is received only once, or that it still means anything when it is.

mod nats;
mod publisher;
mod receiver;
mod wakeup;

pub use nats::Nats;
pub use publisher::Publisher;
pub use receiver::{Receiver, Subscription};
pub use wakeup::{BrokerError, Published, Wakeup};
