//! Later checks of a partner's server, which the code calls "looks". The reconciler makes them after an attempt has
//! ended, to settle an unknown outcome or to find an acknowledgment. The table `looks` schedules them, with one row for
//! each attempt.

pub mod claim_look;
pub mod find_look;
pub mod finish_look;
pub mod intend_removal;
pub mod request_look;
