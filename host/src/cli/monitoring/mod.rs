//! The commands that say how deliveries and the installation are doing.

pub mod doctor;
pub mod host;
pub mod notify;
pub mod outbox;
pub mod status;
