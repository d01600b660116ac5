//! Notifies people of incidents, by mail or in a chat.
//!
//! Each `[[notify]]` is a channel of the outbox with its own drain, the task that sends its entries, so a message is
//! sent at least once. A message contains names and causes, but never a value from a row. Untrusted text is put only in
//! places that no program reads as markup.

mod approvals;
mod channel;
mod chat;
mod heartbeat;
mod mail;
mod message;
mod settings;

pub use channel::Channel;
pub use heartbeat::HeartbeatUrl;
pub use settings::{ChannelKind, Notify, Topic};
