//! Wake-ups, which tell workers to look at a job: the message broker that uses PostgreSQL as its queue, and the ways to
//! wake a queued job again.

pub mod defer;
pub mod hand_back_wakeup;
pub mod publish_wakeup;
pub mod receive_wakeups;
pub mod settle_wakeup;
pub mod sweep;
pub mod wake_all;
pub mod wake_waiting;
pub mod wakeup_hints;
