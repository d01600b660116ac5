//! The broker that is the database itself, and waking jobs again.

pub mod defer;
pub mod hand_back_wakeup;
pub mod publish_wakeup;
pub mod receive_wakeups;
pub mod settle_wakeup;
pub mod sweep;
pub mod wake_all;
pub mod wake_waiting;
pub mod wakeup_hints;
