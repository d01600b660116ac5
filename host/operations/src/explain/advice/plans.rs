//! What the plans of a retry and a give-up say about a job, as advice.

use waybill_rules::job::status::Status;
use waybill_rules::verbs::{self, Arrival, Delivery, Obstacle, Plan, Refusal, Statements};
use waybill_store::Pool;

use super::{Advice, is_retry};
use crate::action::{Action, JobRef, Outcome};
use crate::error::OperationError;
use crate::explain::{Reach, Record};
use crate::standing::ACCEPTED_THEN_REFUSED;
use crate::verbs::wording;
use crate::{command_line, rows};

const ALL_DUPLICATES: &str = "The partner calls this a duplicate, so ask whether they have processed it before. If they \
    have, give it up and write off its rows. Retry only if they have not.";
const SOME_DUPLICATES: &str = "The partner calls some of the refused rows duplicates, so ask whether they have processed \
    those before, and give up any that they have. Correct the other rows in your database, then retry only those.";

pub(super) struct Plans {
    facts: Delivery,
    retry: Result<Plan, Obstacle>,
    /// The job's set, if other files of it have refused rows too. Those can only be given up together.
    whole_set: Option<JobRef>,
    /// Gives up the job, or that set.
    pub give_up: Action,
    /// The status of the set's last file, if giving up would end the set.
    last_file: Option<Status>,
}

impl Plans {
    pub async fn read(pool: &Pool, record: &Record) -> Result<Self, OperationError> {
        let (job, set) = (JobRef::from(&record.job), record.conditions.set.as_ref());
        let facts = record.facts(pool, Reach::Advice).await?;
        let mut retry = verbs::retry(&facts, Statements::PREPARED).map_err(|refused| refused.why);
        if let Ok(plan) = &mut retry {
            rows::count_refusals_in(pool, plan).await?;
        }
        let needs_whole_set = facts.has_refused_siblings && facts.named.arrival == Arrival::Delivered;
        let whole_set = set.filter(|_| needs_whole_set).map(|set| JobRef { id: set.job, ..job });
        let ended = whole_set.unwrap_or(job);
        let last = set.and_then(|set| set.files.last()).filter(|last| whole_set.is_some() || last.job == ended.id);
        let give_up = Action::GiveUp { job: ended, has_rows: facts.named.has_ledger || whole_set.is_some() };
        Ok(Self { facts, retry, whole_set, give_up, last_file: last.map(|last| last.status) })
    }

    pub fn command_for_whole_set(&self) -> Option<String> {
        self.whole_set?;
        Some(command_line::command(&self.give_up).replace(command_line::ANY_ROWS_DECISION, "written-off"))
    }

    /// The advice for a file that cannot be given up while other files of its set have refused rows.
    pub fn for_refusals_in_set(&self) -> Option<Advice> {
        let set = self.whole_set?;
        Some(if self.facts.is_retired {
            (wording::obstacle(Obstacle::Retired).to_owned(), Some(self.give_up.clone()))
        } else {
            let advice = "The partner has refused rows in other files of this set. Correct their data, and retry the \
                 set. After that, this file can be given up.";
            (advice.to_owned(), Some(Action::Retry(set)))
        })
    }

    /// The advice for a set or a run, if one retry covers what is wrong with its files.
    pub fn for_files_beneath(&self, record: &Record) -> Option<Advice> {
        let plan = self.retry.as_ref().ok()?;
        let is_read_differently = record.standing().is_some_and(|one| one.answer_with_differences.is_some());
        let advice = if plan.once_accepted.is_empty() {
            "Fix the cause, then retry the delivery. That sends what was refused or not delivered in any of its \
             files, and nothing else."
        } else {
            ACCEPTED_THEN_REFUSED
        };
        let applies = (self.facts.is_run || !self.facts.refused().is_empty()) && !is_read_differently;
        applies.then(|| (advice.to_owned(), Some(Action::Retry((&record.job).into()))))
    }

    /// The advice if a retry would send nothing.
    pub fn for_obstacle(&self, job: JobRef) -> Option<Advice> {
        let why = *self.retry.as_ref().err()?;
        let is_refused_whole = self.facts.named.refusal == Some(Refusal::WholeFile);
        let action = match why {
            Obstacle::NameUsed if is_refused_whole => {
                Some(Action::Correct { job, attempt: None, to: Outcome::NotDelivered, is_refused: true })
            }
            Obstacle::Retired | Obstacle::NameUsed => Some(self.give_up.clone()),
            _ => None,
        };
        let advice = match why {
            Obstacle::Delivered => {
                "The refused rows cannot be retried safely. Ask the partner which rows are missing, resend those by \
                 key, and give up this job once they are delivered."
            }
            _ => wording::obstacle(why),
        };
        Some((advice.to_owned(), action))
    }

    /// What to advise in place of an action whose plan has a warning.
    pub fn warning_against(&self, action: &Action) -> Option<Advice> {
        if is_retry(action) {
            let plan = self.retry.as_ref().ok().filter(|plan| plan.duplicates > 0)?;
            let advice = if plan.duplicates >= plan.sent.count { ALL_DUPLICATES } else { SOME_DUPLICATES };
            return Some((advice.to_owned(), None));
        }
        let set = self.whole_set.filter(|_| self.bars(action))?;
        Some(if self.last_file == Some(Status::OutcomeUnknown) {
            ("First settle whether the last file of its set has arrived.".to_owned(), Some(Action::Explain(set)))
        } else {
            let advice = "Rows were refused in several files of this incomplete set. To send them again, resume the \
                 partner and retry each file. To write them off with its unsent rows, give up the whole set.";
            (advice.to_owned(), None)
        })
    }

    /// True if the action gives up a set too early. That is not possible while its last file may have arrived, and
    /// refused rows are no reason for it while the rest of the set may still follow.
    pub fn bars(&self, action: &Action) -> bool {
        let is_early =
            |last: Status| last == Status::OutcomeUnknown || (self.whole_set.is_some() && !last.is_terminal());
        *action == self.give_up && self.last_file.is_some_and(is_early)
    }
}
