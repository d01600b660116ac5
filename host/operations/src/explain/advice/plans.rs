//! Asks the planner what each verb would do with a delivery. No step is offered whose plan is refused.

use uuid::Uuid;
use waybill_rules::ids::JobId;
use waybill_rules::job::status::Status;
use waybill_rules::verbs::{self, Arrival, Delivery, Obstacle, Plan, Refusal, Statements};
use waybill_store::Pool;

use crate::actions::action::{Action, JobRef};
use crate::error::OperationError;
use crate::explain::{Reach, Record};
use crate::jobs::{self, give_up};
use crate::rows;

/// A job's record with the plans of the verbs. `offers` and `recommendation` turn them into steps.
pub(super) struct Plans<'a> {
    pub record: &'a Record,
    pub facts: Delivery,
    pub retry: Result<Plan, Obstacle>,
    /// `None` if there is no reason to give the delivery up.
    pub give_up: Option<Result<Action, Obstacle>>,
    pub can_copy: bool,
}

impl<'a> Plans<'a> {
    pub async fn read(pool: &Pool, record: &'a Record) -> Result<Self, OperationError> {
        let facts = record.facts(pool, Reach::Advice).await?;
        let mut retry = verbs::retry(&facts, Statements::PREPARED).map_err(|refused| refused.why);
        if let Ok(plan) = &mut retry {
            rows::count_refusals_in(pool, plan).await?;
        }
        let is_stored = record.conditions.kept.as_ref().is_some_and(|kept| !kept.content.removed);
        let may_copy = (is_stored && record.job.status == Status::Completed) || record.is_resend_without_name();
        let can_copy = may_copy && verbs::copy(&facts, jobs::copying(pool, record, true).await?).is_ok();
        let mut plans = Self { record, facts, retry, give_up: None, can_copy };
        if record.may_be_given_up() || plans.has_trouble_beneath() || !plans.facts.refused().is_empty() {
            plans.give_up = Some(Box::pin(plans.plan_give_up(pool)).await?);
        }
        Ok(plans)
    }

    pub fn job(&self) -> JobRef {
        (&self.record.job).into()
    }

    /// True of a set or run in whose files something is refused or not delivered.
    pub fn has_trouble_beneath(&self) -> bool {
        self.record.has_files_beneath() && (self.facts.has_troubled_pieces || !self.facts.refused().is_empty())
    }

    /// The job's set, if other files of it have refused rows too. Those can only be given up together.
    pub fn whole_set(&self) -> Option<JobRef> {
        let has_shared_problem = self.facts.has_refused_siblings && self.facts.named.arrival == Arrival::Delivered;
        let set = self.record.conditions.set.as_ref().filter(|_| has_shared_problem)?;
        Some(JobRef { id: set.job, ..self.job() })
    }

    /// The action that ends a delivery which is no longer needed.
    pub fn way_out(&self) -> Option<Action> {
        let record = self.record;
        let is_open = record.needs_person()
            || record.waits_for_decision()
            || (record.was_not_approved() && record.has_undecided_rows())
            || self.has_trouble_beneath();
        self.give_up.clone()?.ok().filter(|_| is_open)
    }

    /// Plans a give-up of the job that the command would be about.
    async fn plan_give_up(&self, pool: &Pool) -> Result<Result<Action, Obstacle>, OperationError> {
        let (record, whole_set) = (self.record, self.whole_set());
        let last = record.conditions.set.as_ref().and_then(|set| set.files.last()).filter(|_| whole_set.is_some());
        let may_close_problem = record.is_only_a_problem() && record.refusal() != Some(Refusal::SomeRows);
        let subject = match last {
            // Refused rows are no reason to end a set while the rest of it may still follow.
            Some(last) if !last.status.is_terminal() => return Ok(Err(Obstacle::RefusedSiblings)),
            Some(last) => Some(jobs::record(pool, JobRef { id: last.job, ..self.job() }).await?),
            None => give_up::other_subject(pool, record, may_close_problem).await?,
        };
        let job = whole_set.unwrap_or(self.job());
        Ok(match subject {
            Some(other) => give_up::action(job, &Box::pin(other.facts(pool, Reach::Advice)).await?),
            None => give_up::action(job, &self.facts),
        })
    }
}

/// What the verbs would do with a single row of a job.
pub(crate) struct RowPlans {
    pub retry: Result<Plan, Obstacle>,
    pub can_write_off: bool,
}

impl RowPlans {
    /// `None` if the job no longer exists.
    pub async fn read(pool: &Pool, JobId(job): JobId, row: Uuid) -> Result<Option<Self>, OperationError> {
        let Some(job) = waybill_store::find_job(pool, job).await? else { return Ok(None) };
        let record = Record::read_alone(pool, job).await?;
        let (facts, _) = Box::pin(record.facts_of_rows(pool, Reach::OwnFiles, Some(&[row]))).await?;
        let mut retry = verbs::retry_rows(&facts);
        if let Ok(plan) = &mut retry {
            rows::count_refusals_in(pool, plan).await?;
        }
        let is_blocked = facts.named.ending.is_in_recovery_mode;
        Ok(Some(Self { retry, can_write_off: !(is_blocked || verbs::write_off_rows(&facts).steps.is_empty()) }))
    }
}
