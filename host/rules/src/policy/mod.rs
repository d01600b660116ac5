//! Policy: may this queued job be claimed now, later, or never on its present terms?
//!
//! [`decide()`] is a pure function over facts that the caller read together with the job's row, so a duplicate wake-up
//! may repeat it any number of times. Its decision holds for the version of the terms that it saw, which the claim and
//! the rejection check again. The attempt finds out what has changed outside the row, such as an address that broke a
//! moment later.
//!
//! It rejects only what waiting cannot repair. A missing plugin, or a disabled or unreachable destination, always gives
//! `Later`.

mod conditions;
mod decide;
mod delay;
mod evaluate;
mod files;
mod name_wait;
mod rules;
mod wait;

pub use crate::keeping::Upload;
pub use conditions::Conditions;
pub use decide::{ClaimObstacles, decide, waits};
pub use delay::{growing_delay, with_jitter};
pub use evaluate::{Clock, Decision, DestinationFacts, Load, Pause, PolicyInput, Rejection, State, evaluate, is_probe};
pub use files::FileTerms;
pub use name_wait::{JobAhead, NameWait, UntakenFile};
pub use rules::{DestinationRules, Rate, RulesError, Serial, TimeOfDay, Weekday, Window};
pub use wait::{EndedBy, WaitReason};
