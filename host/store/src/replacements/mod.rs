//! Retries of a delivery, by a person or automatically, and the handling of earlier attempts that could still deliver
//! its file.

pub mod accepted_meanwhile;
pub mod automatic_retries;
pub mod create_replacement;
pub mod fence_earlier;
pub mod open_earlier_attempts;
pub mod outlook;
pub mod possible_arrivals;
pub mod unsent_deliveries;
