//! Reading what happened to a job, an attempt or a delivery key.

pub mod answer_to;
pub mod attempt_on_record;
pub mod events_of;
pub mod key_history;
pub mod known_keys;
pub mod name_holder;
pub mod quote_fits;
pub mod recorded;
