//! Delivering a key again, and closing the attempts before.

pub mod create_replacement;
pub mod fence_earlier;
pub mod open_earlier_attempts;
