//! The drain of the outbox, the same for wake-ups and for webhooks.
//!
//! A [`Drain`] takes a page from an [`OutboxStore`], hands it to an [`Emitter`], and records what became of each entry.
//! An entry is complete only after its acknowledgment, so it is emitted at least once, always under the same id.

mod drain;
mod emitter;
mod memory;
mod postgres;
mod settings;
mod store;

pub use drain::{Drain, Drained};
pub use emitter::{Emission, Emitter};
pub use memory::MemoryStore;
pub use postgres::PostgresStore;
pub use settings::{DispatcherError, DispatcherSettings, DrainPolicy};
pub use store::OutboxStore;
