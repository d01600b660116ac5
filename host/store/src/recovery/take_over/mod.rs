//! Recovery's takeovers, which are the only way in which an attempt loses its job. Each is one conditional statement
//! that also writes its event.
//!
//! [`crate::find_expired()`] only proposes attempts. The statement checks again everything that justified
//! the takeover: status, attempt, expired lease, stop request, cap of attempts, and that the database was not restored
//! since the claim. So a renewal, a stop request or a cutoff that commits in between makes it match nothing, and only
//! one of two recovery runs takes a job over.
//!
//! A refusal is harmless, because the next run sees the job as it then is. `JobSnapshot::history_known` says whether a
//! person must first accept a restore.

use uuid::Uuid;
use waybill_rules::job::status::EventKind;

use crate::database::boundary::{AskTheRow, Boundary};
use crate::history::recorded::OwnEvent;

mod exhaust;
mod requeue;
mod resolve;
mod stop;

pub use exhaust::exhaust;
pub use requeue::requeue;
pub use resolve::{Resolution, Resolve, resolve};
pub use stop::stop;

/// Which attempt is taken over, and by whom.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TakeOver {
    pub job: Uuid,
    /// The attempt that the scan found expired.
    pub attempt: Uuid,
    /// Identifies the recovery run in the event. It must be unique, because after a lost reply it shows whose takeover
    /// committed.
    pub run: String,
}

impl TakeOver {
    fn boundary(&self, act: &'static str, kind: EventKind, detail: Option<serde_json::Value>) -> Boundary<()> {
        let own = OwnEvent { act, job: self.job, attempt: self.attempt, kind, observed_by: self.run.clone(), detail };
        Boundary { act, job: self.job, tenant: None, ask: AskTheRow::AfterALostAnswer, landed: own.landed() }
    }
}
