//! Delivering a key again, and closing the attempts before.

pub mod accepted_meanwhile;
pub mod create_replacement;
pub mod fence_earlier;
pub mod open_earlier_attempts;
pub mod outlook;
pub mod possible_arrivals;
pub mod standing_orders;
pub mod unsent_deliveries;
