//! Explains a scheduled job that waits because its destination's query has changed.

use waybill_rules::job::model::Job;
use waybill_rules::job::status::Status;
use waybill_store::scheduled_jobs::{self, BoundQueries};
use waybill_store::{Pool, StoreError};

use super::step::Step;
use crate::actions::action::Action;

#[derive(Debug)]
pub(super) struct ChangedQuery(BoundQueries);

impl ChangedQuery {
    /// None unless the job waits for this reason.
    pub async fn read(pool: &Pool, job: &Job) -> Result<Option<Self>, StoreError> {
        if job.status != Status::Queued {
            return Ok(None);
        }
        Ok(scheduled_jobs::bound_queries(pool, job.id).await?.filter(|bound| bound.awaits_approval).map(Self))
    }

    /// False while a running host still has the job's own query.
    pub const fn needs_a_person(&self) -> bool {
        !self.0.are_served
    }

    pub fn approval(&self, job: &Job) -> Step {
        let caution = if self.0.current_use_period {
            ""
        } else {
            " The current query does not filter by period, so the file may contain rows from other periods."
        };
        let words = format!("If the current query is right for this job's period, approve the job.{caution}");
        Step::new(Action::Approve { job: job.into(), checksum: None, by_second_person: false }, &words)
            .with_hint(Some("`waybill partner resume NAME --new-query` does that for all waiting jobs of a schedule."))
    }
}
