//! Publishes the job notifications and webhooks in the transactional outbox.
//!
//! A [`Drain`] takes a page of entries from the database, hands it to an [`Emitter`], and records the result for each
//! entry. An entry is complete only after its receiver has confirmed it, so it is emitted at least once, always under
//! the same id.

mod drain;
mod emitter;
mod settings;

pub use drain::{Drain, Drained};
pub use emitter::{Emission, Emitter};
pub use settings::{DispatcherError, DispatcherSettings, DrainPolicy, check_settings};
