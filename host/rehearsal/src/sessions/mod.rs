//! Records a session with a real server in `tests/sessions/NAME.jsonl`, and replays it without that server.
//!
//! [`record()`] delivers one case to a partner's test account and [records](waybill_remote::recorded) every request and
//! reply. A rehearsal delivers the case again against that recording, and fails if a request or the conclusion differs.
//! A new recording is replayed at once, and saved only if it passes.
//!
//! Only the destination's address and credential are used. The job, rows and settings come from the case, so that a
//! replay does not need `destinations.toml`. The attempt's id is saved, because files and names may contain it. The ids
//! in scratch names are saved as numbered placeholders.

mod file;
mod play;
mod record;

pub(super) use file::{Session, all};
pub(super) use play::replay;
pub use record::{Against, Plan, Recording, record};
