//! The steps that send something: a retry, a resend and a new job.

use waybill_rules::job::model::Job;
use waybill_rules::job::status::{FailureReason, Status};
use waybill_rules::verbs::{self, Effect, FoundFile, Rows, Statements};

use super::plans::Plans;
use crate::actions::action::{Action, Outcome};
use crate::explain::step::{Condition, Consequence, Step};
use crate::explain::{Record, SeenKind, adoption, delivery, kept_file, partly_accepted, rows};
use crate::text::words::{bounded, is_generated_key};

/// The most characters of a delivery key.
const KEY: usize = 200;

impl Plans<'_> {
    /// True if the partner has accepted a part of the file or its set, or nobody knows which part.
    pub(super) fn may_repeat_accepted_rows(&self) -> bool {
        let Record { family, partner, conditions, .. } = self.record;
        partly_accepted::job_in(family).is_some() || partner.is_partly_accepted() || conditions.unknown_result.is_some()
    }

    pub(super) fn retry(&self) -> Option<Step> {
        let (plan, job, destination) = (self.retry.as_ref().ok()?, self.job(), self.record.job.destination);
        let own = plan.steps.iter().find(|step| step.name == self.facts.named.name).map(|step| step.effect);
        let are_all =
            |wanted: fn(Effect) -> bool| !self.facts.is_run && plan.steps.iter().all(|step| wanted(step.effect));
        let rows =
            "Retry the rows that the partner has not taken. They go into the next file, if the query returns them.";
        let step = match own {
            Some(Effect::SendKeptFile | Effect::BuildAgain) if plan.steps.len() == 1 => self.replacement(false),
            Some(Effect::BuildForApproval) => {
                Step::new(Action::Retry(job), "Retry it. The file is rebuilt, and needs a new approval.")
            }
            Some(Effect::SendRowsOfRefusedFile) => Step::new(Action::ReleaseRows { job, destination }, rows),
            // The member that the set waits for offers its own retry.
            None if are_all(Effect::creates_job) => return None,
            _ if are_all(|effect| effect == Effect::SendRefusedRows) => {
                Step::new(Action::ReleaseRefusedRows { job, destination }, rows)
            }
            _ => Step::new(Action::Retry(job), "Retry what was refused or not delivered in any of its files."),
        };
        let may_be_processed = plan.duplicates > 0 || !plan.once_accepted.is_empty();
        Some(if may_be_processed { step.when(Condition::NotProcessed) } else { step })
    }

    /// A new job under the same delivery key, with what the partner must remove first and the risk that remains.
    fn replacement(&self, is_unknown: bool) -> Step {
        let Record { job, family, conditions, .. } = self.record;
        let (original, found) = (family.original(job), self.facts.named.replacing.found);
        let is_occupied_in_set =
            job.failure_reason == Some(FailureReason::FinalNameOccupied) && self.record.is_in_set();
        let file_removed = found.is_some() || (is_occupied_in_set && family.adopted_file().is_none());
        let about_file = match (family.seen_file(original).zip(found), family.adopted_file()) {
            (Some((seen, FoundFile::Ours | FoundFile::PossiblyOurs)), _) => Some(seen.in_the_way()),
            (Some((seen, FoundFile::Another)), _) => Some(seen.sentence() + " Have the partner remove it first."),
            (None, Some(file)) if file.overtaken => Some(adoption::OVERTAKEN.to_owned()),
            (None, Some(_)) => Some("It overwrites the adopted file.".to_owned()),
            (None, None) => is_occupied_in_set.then(|| {
                "Retry once the partner has removed the conflicting file. The rest of the set is then sent too."
                    .to_owned()
            }),
        };
        let overwrites_nothing = about_file.is_none().then_some(Consequence::OverwritesNothing);
        let have_rows_gone = rows::later_delivery(self.record).is_some() && !self.record.is_in_set();
        let remarks = [
            about_file,
            family.newer().map(delivery::older_over_newer),
            have_rows_gone.then(|| "The file is rebuilt with the rows that are due at that time.".to_owned()),
            (job.status == Status::Rejected)
                .then(|| "Every retry starts with the original's scope and destination.".to_owned()),
        ];
        let start = match job.status {
            Status::Failed | Status::Rejected if !is_unknown => "Fix the cause, then send it again",
            _ => "Send it again",
        };
        let start = format!("{start} with the same delivery key.");
        let instruction = remarks.into_iter().flatten().fold(start, |text, remark| text + " " + &remark);
        let risk = match (is_unknown, original.delivery_authorized_at) {
            (true, _) => Consequence::MayArriveTwice,
            (false, Some(_)) => Consequence::TwiceIfRecordWrong,
            (false, None) => Consequence::FirstSending,
        };
        let step = Step::new(Action::Replace { job: original.into(), file_removed, is_unknown }, &instruction)
            .then(risk)
            .then(overwrites_nothing)
            .then((job.failure_reason == Some(FailureReason::BuildFailed)).then_some(Consequence::SameScope))
            .then(kept_file::source_of_replacement(conditions));
        let may_be_ours = matches!(found, Some(FoundFile::Ours | FoundFile::PossiblyOurs));
        let may_have_it = may_be_ours || self.record.partner.answer.is_some();
        if may_have_it && !self.record.is_refused() { step.when(Condition::NotProcessed) } else { step }
    }

    /// True of a refused file that could be retried once it is settled as not delivered.
    fn can_retry_refused_file(&self) -> bool {
        let Record { job, family, conditions, .. } = self.record;
        self.record.is_refused()
            && self.settle(Outcome::NotDelivered).is_some_and(|step| step.action.is_some())
            && family.holder(family.original(job).id).is_none_or(|retry| retry.id == job.id)
            && (job.replaces.is_none() || self.facts.named.replacing.accepts_retry)
            && !(self.facts.is_retired
                || self.facts.named.replacing.has_later_copy
                || conditions.bars_replacement().is_some())
    }

    /// True if the last check found no file of that name at the partner.
    fn is_file_gone(&self) -> bool {
        self.record.partner.seen_file.is_some_and(|seen| seen.kind == SeenKind::Nothing)
    }

    pub(super) fn removal_of_refused_file(&self) -> Option<Step> {
        (self.can_retry_refused_file() && !self.is_file_gone()).then(|| {
            Step::elsewhere(
                "Or deliver it again under the same key: have the partner remove the file first, with everything that \
                 belongs to it (checksum, trigger, their answer), then take the next steps in this order.",
            )
        })
    }

    pub(super) fn retry_after_settling(&self) -> Option<Step> {
        let Record { job, family, conditions, .. } = self.record;
        let file_removed = !self.is_file_gone();
        let action = Action::Replace { job: family.original(job).into(), file_removed, is_unknown: false };
        let seen = self.record.partner.seen_file.filter(|seen| seen.may_be_ours());
        let warning = seen.map_or_default(|seen| format!(" {}", seen.in_the_way()));
        let step = Step::new(action, &format!("Retry the delivery.{warning}")).when(Condition::PreviousStepDone);
        let step = step.then(Consequence::OverwritesNothing).then(kept_file::source_of_replacement(conditions));
        self.can_retry_refused_file().then_some(step)
    }

    /// Sends a file again that has arrived, or may have.
    pub(super) fn resend(&self) -> Option<Step> {
        let (record, named) = (self.record, &self.facts.named);
        let any_outcome = Statements { only_if_settled: false, ..Statements::PREPARED };
        let replaces_own_file = verbs::replace_missing(&self.facts, any_outcome)
            .is_some_and(|plan| plan.is_ok_and(|plan| plan.steps.iter().all(|step| step.name == named.name)));
        let (action, instruction) = if self.may_repeat_accepted_rows() || self.facts.is_retired {
            return None;
        } else if named.replacing.has_unknown_job {
            // A refused file is settled first, and then retried.
            return (replaces_own_file && !record.is_refused()).then(|| self.replacement(true));
        } else if self.can_copy && record.is_resend_without_name() {
            let instruction = "The partner still has a file of that name. Send it again once they have removed it, or \
                 under another name.";
            (Action::Resend(self.job()), instruction)
        } else if self.can_copy {
            let instruction = "If the partner has lost the file, resend an identical copy. If they have already \
                 processed it, they get it twice.";
            let step = Step::new(Action::Resend(self.job()), instruction);
            return Some(step.then(record.sends_changes().then_some(Consequence::OnlyWhileCurrent)));
        } else if record.can_resend_rows() && verbs::resend_rows(&self.facts, Rows::default(), false).is_ok() {
            let instruction = "If the partner has lost the file, resend its rows with today's values, because an \
                 identical copy cannot be sent. If they have already processed it, they get the rows twice.";
            (Action::ResendRows(self.job()), instruction)
        } else {
            return None;
        };
        Some(Step::new(action, instruction))
    }

    /// True if a new job would send the data of this one, and could not give it to the partner twice unnoticed.
    fn allows_new_job(&self) -> bool {
        let Record { job, family, conditions, partner, .. } = self.record;
        let is_unsent_set = conditions.resends.is_none()
            && conditions.set.as_ref().is_some_and(|set| !set.has_begun && set.has_ended());
        let is_gone = self.is_file_gone() && partner.alert.is_none();
        let is_needed = match job.status {
            Status::Queued | Status::Running | Status::Delivering => false,
            // The ledger would leave this job's rows out of the new file.
            Status::Completed | Status::OutcomeUnknown if self.record.withholds_rows() => false,
            Status::Completed => self.record.is_refused() || (is_gone && !self.can_copy && conditions.upload.is_none()),
            Status::OutcomeUnknown => self.record.is_refused(),
            // A file that was not approved is rebuilt under its own key, and a new job could end up beside that retry.
            Status::Canceled | Status::Stopped if conditions.must_be_rebuilt() => false,
            Status::Rejected if self.record.rejection_code() == Some("overtaken") => false,
            // The file that has the name may be this delivery's.
            Status::Failed
                if job.failure_reason == Some(FailureReason::FinalNameOccupied) && family.key(job).publishes > 0 =>
            {
                false
            }
            Status::Failed | Status::Canceled | Status::Stopped | Status::Rejected => {
                family.facts().allows_new_job(self.record.is_refused())
            }
        };
        is_needed
            && !self.facts.named.replacing.has_later_copy
            && (!conditions.cannot_be_built() || is_unsent_set)
            && (!self.facts.is_run || job.status == Status::Failed)
            && !(self.facts.is_retired || self.record.is_purged() || self.may_repeat_accepted_rows())
    }

    fn may_need_other_scope(&self) -> bool {
        let has_scope = self.record.job.scope.as_object().is_some_and(|scope| !scope.is_empty());
        has_scope || self.record.missing_parameter().is_some()
    }

    pub(super) fn create(&self) -> Option<Step> {
        const ANEW: &str = "Create a new job with a new key.";
        let job = &self.record.job;
        if !self.allows_new_job() {
            return None;
        } else if self.record.conditions.upload.is_some() {
            // A new job that is created without the uploaded file would export the query's rows instead.
            return Some(Step::elsewhere("If the file is still needed, upload it again with a new delivery key."));
        }
        let used_up = format!(
            "Nothing was sent, but the delivery key {} cannot be reused, because a rejected job cannot be edited or \
             retried.",
            bounded(&job.delivery_key, KEY)
        );
        let after_fix =
            |fix| Step::new(new_job(job, true), &format!("{used_up} {fix} Then create a new job with another key."));
        let seen = self.record.partner.seen_file.map_or_default(|seen| format!(" {}", seen.sentence()));
        Some(match self.record.rejection_code().filter(|_| job.replaces.is_none()) {
            _ if self.record.is_refused() => Step::new(
                new_job(job, false),
                &format!(
                    "The partner refused it.{seen} Correct the data, then create a new job, which gets its own key and \
                     file name."
                ),
            ),
            _ if job.status == Status::Completed => Step::new(
                new_job(job, false),
                "If the partner has lost the file, create a new job, because the file itself is not kept. The new file \
                 has today's data. If they have already processed the first one, they get its rows twice.",
            ),
            _ if job.failure_reason == Some(FailureReason::BuildFailed) && self.may_need_other_scope() => {
                Step::new(new_job(job, true), ANEW).when(Condition::AnotherScopeWanted)
            }
            None | Some("too_late" | "nothing_to_send") => {
                Step::new(new_job(job, false), ANEW).when(Condition::StillNeeded)
            }
            Some("destination_not_found") => Step::new(
                Action::Create { tenant: job.tenant, destination: None, needs_scope: true, needs_key: true },
                &format!("{used_up} Create a new job with another key, for one of the tenant's destinations."),
            ),
            Some("scope_forbidden") => after_fix(
                "Remove the parameter from the scope, or allow it (`scope` under [destination.rules] in destinations.toml).",
            ),
            Some("key_forbidden") => after_fix("Choose a key that matches the pattern."),
            Some(_) => after_fix("Fix the reason for the rejection."),
        })
    }
}

/// A new job for the same destination. It has a key of its own: a generated one only where this job has one.
fn new_job(job: &Job, has_other_scope: bool) -> Action {
    let needs_scope = has_other_scope || !job.scope.as_object().is_some_and(serde_json::Map::is_empty);
    let needs_key = !is_generated_key(&job.delivery_key);
    Action::Create { tenant: job.tenant, destination: Some(job.destination), needs_scope, needs_key }
}
