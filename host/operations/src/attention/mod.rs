//! Reports whether partners have what they are owed: the files of a day, what needs a person, and the watcher that
//! announces it.

pub mod conditions;
pub mod day;
pub mod dismiss;
pub mod inbox;
pub mod kinds;
pub mod last_days;
mod open_concerns;
pub mod overview;
pub(crate) mod snoozes;
pub mod states;
pub mod watcher;
