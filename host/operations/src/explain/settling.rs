//! Decides whether an unknown outcome can still be settled automatically, or only by a person.

use waybill_rules::job::status::Status;
use waybill_rules::policy::Conditions;
use waybill_store::{self as store, Pool, StoreError};

use super::{Record, evidence};

impl Record {
    /// True if its outcome is unknown, and neither a later check nor an answer that is still awaited can settle it.
    fn needs_settling(&self) -> bool {
        let has_ended = self.later_looks().is_some_and(|looks| looks.next == store::ComingLook::Never);
        let is_blind = evidence::has_nothing_to_check(self.family.events(self.job.id))
            && self.partner.awaited.is_none_or(|awaited| awaited.over);
        self.job.status == Status::OutcomeUnknown && (has_ended || is_blind || self.waits_for_a_person())
    }

    /// True if only a person can settle the outcome of this job, or of a file that it waits for.
    pub async fn waits_for_settling(&self, pool: &Pool) -> Result<bool, StoreError> {
        if self.job.status != Status::Queued {
            return Ok(self.needs_settling());
        }
        let Conditions { set, order, pieces, .. } = &self.conditions;
        let member = set.as_ref().and_then(|set| set.missing()).map(|file| (file.job, file.status));
        let ahead = order.as_ref().and_then(|order| order.ahead.as_ref()).map(|ahead| (ahead.job, ahead.status));
        let unknown = member.into_iter().chain(ahead).filter(|(_, status)| *status == Status::OutcomeUnknown);
        let pieces = pieces.iter().filter(|pieces| pieces.under_way == 0 && pieces.unknown > 0);
        let pieces = pieces.flat_map(|pieces| &pieces.problems).map(|piece| piece.job);
        let awaited: Vec<_> = unknown.map(|(job, _)| job).chain(pieces).collect();
        for id in awaited {
            if let Some(job) = store::find_job(pool, id).await?
                && Box::pin(Self::read_alone(pool, job)).await?.needs_settling()
            {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
