//! Tells people of incidents, by mail or in a chat.
//!
//! Each `[[notify]]` is a channel of the outbox with a drain of its own, so a message is sent at least once. It has names
//! and causes, and never a value of a row. Text from outside is sent only in places that no program reads as markup.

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
