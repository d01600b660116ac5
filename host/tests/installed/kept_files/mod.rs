//! Built files that are stored: how long they stay, and what can be sent from them.

mod member_sizes;
mod refusals;
mod resends;
mod retention;
pub(crate) mod set_faults;
pub(crate) mod statements;
