//! Lists every step that is possible now. This file has those that send nothing, and `sending` has the others.

use waybill_rules::job::status::{FailureReason, Status};
use waybill_rules::keeping::ApprovalCause;
use waybill_rules::verbs::{self, Obstacle};
use waybill_store::ComingLook;

use super::plans::Plans;
use crate::actions::action::{Action, JobRef, Outcome};
use crate::explain::partner_side::PartnerAnswer;
use crate::explain::step::{Condition, Consequence, Step};
use crate::explain::{DeliveryState, Record, adoption, conditions};
use crate::text::words::at;

impl Plans<'_> {
    pub(super) fn offers(&self) -> Vec<Step> {
        let Record { job, partner, .. } = self.record;
        let offers = [
            self.watch(),
            self.approve(),
            self.other_job(),
            self.start_now(),
            self.resume(),
            self.adopt(),
            self.without_trigger(),
            partner.alert.as_ref().filter(|_| job.status == Status::OutcomeUnknown).map(|alert| alert.step(None)),
            self.look(),
            self.removal_of_refused_file(),
            self.settle(Outcome::Completed),
            self.settle(Outcome::NotDelivered),
            self.retry().or_else(|| self.retry_after_settling()),
            self.resend(),
            self.create(),
            self.cancel(),
            self.edit(),
            self.unblock(),
            self.record.is_purged().then(|| Step::elsewhere("Look in the purge's export, if one was made.")),
        ];
        offers.into_iter().flatten().collect()
    }

    /// Recovery mode blocks every other step. A run has no file to look for.
    pub(super) fn offers_in_recovery(&self) -> Vec<Step> {
        let Record { job, family, held, .. } = self.record;
        let (subject, attempt, then) = if *held {
            (job.into(), job.attempt, "A queued or running job is then sent.")
        } else {
            (family.original(job).into(), None, "It then counts as not delivered again.")
        };
        let settle = Action::Reconcile { job: subject, attempt, outcome: Outcome::Completed };
        let about_file = [
            Step::new(Action::Look(subject), "Check the partner's server for the file."),
            Step::elsewhere("Ask the partner whether they received this delivery."),
            Step::new(settle, "Record it as delivered.").when(Condition::PartnerHasFile),
        ];
        let accept = format!("If they do not have it, take the job out of recovery mode. {then}");
        about_file.into_iter().filter(|_| !self.facts.is_run).chain([Step::new(Action::AcceptLoss, &accept)]).collect()
    }

    /// Says why nobody needs to do anything about a delivered file.
    pub(super) fn nothing_to_do(&self) -> Option<Step> {
        let Record { job, partner, .. } = self.record;
        let text = match partner.awaited {
            _ if job.status != Status::Completed || self.record.is_purged() => return None,
            _ if job.delivery_authorized_at.is_none() && !self.facts.is_run => {
                "No action is needed: the job was closed as delivered after a restore. If that was wrong, create a new \
                 job."
            }
            _ if partner.is_partly_accepted() => {
                "No action is needed. Rows marked for resending go into the next file, if the query still returns them."
            }
            Some(awaited) => &format!(
                "No action is needed unless the partner's answer reports a problem. Waybill checks for that answer \
                 until {}.",
                at(awaited.until)
            ),
            None if self.record.standing().is_some_and(|standing| standing.awaited_until.is_some()) => {
                "No action is needed unless the partner's next answer reports a problem."
            }
            None => "No action is needed: the job is done.",
        };
        Some(Step::elsewhere(text))
    }

    fn watch(&self) -> Option<Step> {
        let (job, delivery) = (&self.record.job, self.record.delivery());
        let goes_on = matches!(delivery.state, DeliveryState::UnderWay | DeliveryState::AwaitsAutomaticRetry);
        let wait = |text| Step::new(Action::Watch(job.into()), text);
        match job.status {
            Status::Running if job.stop_request.is_some() => Some(wait("Wait.").then(Consequence::EndsStopped)),
            Status::Delivering => {
                Some(wait("Wait for the outcome. A delivery in progress cannot be changed or stopped."))
            }
            Status::Failed | Status::Canceled | Status::Rejected | Status::Stopped if goes_on => {
                let warning = if self.record.withholds_rows() {
                    "Do not send its rows outside Waybill meanwhile."
                } else {
                    "Do not create a new job or send the file another way: the partner could get it twice."
                };
                let deciding = JobRef { id: delivery.job, ..self.job() };
                Some(Step::new(Action::Watch(deciding), &format!("Wait for the delivery. {warning}")))
            }
            _ => None,
        }
    }

    pub(super) fn approve(&self) -> Option<Step> {
        let Record { job, conditions, changed_query, .. } = self.record;
        if let Some(changed) = changed_query {
            return Some(changed.approval(job));
        } else if !conditions::awaits_approval(job, conditions)
            || conditions.file_to_approve().and(conditions.keyed.obstacle).is_some()
        {
            return None;
        }
        let kept = conditions.file_to_approve();
        let instruction = match kept {
            Some(kept) if kept.waits_for(ApprovalCause::SameContent) => {
                "Approve it only if the partner must get the same content twice."
            }
            Some(kept) if kept.needs_second_person => {
                "A second person must review and approve the file, using their own token or sign-in. It is then sent \
                 exactly as reviewed."
            }
            Some(_) => "Review the file, and approve it if it is correct. It is then sent exactly as reviewed.",
            None => {
                "If you expect an export this small, approve it. The file is then rebuilt and sent, unless it has \
                 become even smaller."
            }
        };
        let action = Action::Approve {
            job: job.into(),
            checksum: kept.and(conditions.checksum_to_approve).map(String::from),
            by_second_person: kept.is_some_and(|kept| kept.needs_second_person),
        };
        Some(Step::new(action, instruction).with_hint(kept.map(|_| "`waybill job preview` shows what is in it.")))
    }

    fn other_job(&self) -> Option<Step> {
        let Record { job, family, conditions, .. } = self.record;
        let see = |id, text: &str| Some(Step::new(Action::Explain(JobRef { id, ..self.job() }), text));
        if let Some(ahead) = conditions::job_before(conditions) {
            return see(ahead.job, "See the job before it.");
        }
        match family.holder(family.original(job).id).filter(|retry| retry.id != job.id) {
            Some(retry) if retry.status == Status::Completed && self.record.partner.answer.is_none() => {
                see(retry.id, &format!("The retry job {} delivered the file.", retry.id))
            }
            Some(retry) => see(retry.id, &format!("See the retry job {}, which is {}.", retry.id, retry.status)),
            None if matches!(job.status, Status::Canceled | Status::Rejected | Status::Stopped) => {
                see(job.replaces?, "See the original job.")
            }
            None => None,
        }
    }

    fn can_edit(&self) -> bool {
        self.record.job.status == Status::Queued && !self.record.conditions.cannot_be_built() && !self.facts.is_run
    }

    fn start_now(&self) -> Option<Step> {
        let action = Action::StartNow { job: self.job(), version: self.record.job.version };
        let instruction = "Start it ahead of its start time, as soon as the destination's rules allow.";
        (self.can_edit() && self.record.queue_reason().scheduled.is_some()).then(|| Step::new(action, instruction))
    }

    fn edit(&self) -> Option<Step> {
        let action = Action::Edit { job: self.job(), version: self.record.job.version };
        let step = Step::new(action, "Change its scope, destination or start time.").then(Consequence::NewVersion);
        self.can_edit().then_some(step)
    }

    /// Unblocks a queued job whose destination waits for a person.
    pub(super) fn resume(&self) -> Option<Step> {
        let (job, state) = (&self.record.job, self.record.destination.as_ref()?);
        let (tenant, destination) = (job.tenant, job.destination);
        let instruction = match (job.status, state.enabled) {
            (Status::Queued, false) if self.facts.is_retired => {
                "If the file is still needed, resume the partner. That ends its retirement, and its schedules run again."
            }
            (Status::Queued, false) => {
                "Enable its destination again, once the reason for disabling it no longer applies."
            }
            (Status::Queued, true) if state.attention.is_some() => {
                let action = Action::ResumeDestination { tenant, destination };
                return Some(
                    Step::new(action, "Fix its destination, then resume it.").then(Consequence::JobsTriedAgain),
                );
            }
            _ => return None,
        };
        Some(Step::new(Action::EnableDestination { tenant, destination }, instruction))
    }

    pub(super) fn adopt(&self) -> Option<Step> {
        let Record { job, family, conditions, .. } = self.record;
        adoption::step(job, family).filter(|_| conditions.resends.is_none() && !self.record.is_purged())
    }

    /// The partner's acknowledgment, if only an unconfirmed trigger keeps the outcome unknown. It counts for this job if it
    /// cannot have meant another job of the key.
    pub(super) fn answer_without_trigger(&self) -> Option<&PartnerAnswer> {
        let Record { job, family, partner, .. } = self.record;
        let is_own = partner.triggers.is_some() && family.key(job).publishes <= 1;
        partner.answer.as_ref().filter(|answer| is_own && !answer.kind.is_against())
    }

    fn without_trigger(&self) -> Option<Step> {
        let partner = &self.record.partner;
        let has_objected = partner.answer.as_ref().is_some_and(|answer| answer.kind.is_against());
        let called = partner.triggers.as_ref().filter(|_| !has_objected)?.called();
        let condition = match self.answer_without_trigger() {
            Some(_) => "Only if they are still waiting for the",
            None => "If they have the file but not the",
        };
        Some(Step::elsewhere(&format!(
            "{condition} {called}: ask them to process the file without it, or create it there yourself, as agreed with \
             them. Waybill does not send it later. Then record what they have."
        )))
    }

    fn look(&self) -> Option<Step> {
        let Record { job, partner, conditions, destination, .. } = self.record;
        let is_halted = destination.as_ref().is_some_and(|state| !state.enabled || state.attention.is_some());
        let can_look =
            partner.later_looks.is_some_and(|looks| matches!(looks.next, ComingLook::At(_) | ComingLook::Never));
        let look = |text| Step::new(Action::Look(job.into()), text);
        Some(match job.status {
            _ if is_halted || self.record.is_purged() => return None,
            _ if conditions.pieces.as_ref().is_some_and(|pieces| pieces.has_begun) => {
                look("Check their server for all pieces now.").when(Condition::PartnerMissesFile)
            }
            _ if !can_look || self.record.is_refused() || partner.is_partly_accepted() => return None,
            Status::OutcomeUnknown => look("Check the partner's server now.").then(Consequence::SettledIfProven),
            Status::Completed if partner.awaited.is_some() => {
                look("Check for the answer now.").when(Condition::PartnerAnswered)
            }
            Status::Completed => look("Check their server for the file now.").when(Condition::PartnerMissesFile),
            _ if job.failure_reason == Some(FailureReason::FinalNameOccupied) => {
                look("Check that the file name is now free.").when(Condition::FileRemoved)
            }
            _ => return None,
        })
    }

    /// Settles an unknown outcome, or corrects the opposite one.
    pub(super) fn settle(&self, outcome: Outcome) -> Option<Step> {
        let Record { job, family, .. } = self.record;
        let (is_delivered, is_refused) = (outcome == Outcome::Completed, self.record.is_refused());
        match verbs::settle(&self.facts, is_delivered, true, job.attempt) {
            Ok(_) if is_delivered || !self.may_repeat_accepted_rows() => {}
            Err(Obstacle::AlreadyCorrected) => {
                return Some(Step::elsewhere(
                    "The outcome was already corrected, which is possible only once. Resolve anything further outside \
                     Waybill.",
                ));
            }
            Ok(_) | Err(_) => return None,
        }
        let (job_ref, attempt) = (job.into(), job.attempt);
        if job.status != Status::OutcomeUnknown {
            let (condition, instruction) = match (is_delivered, is_refused) {
                (true, _) => (Condition::ShownDelivered, "Correct the recorded outcome."),
                (false, true) => (Condition::Refused, "Record it as not delivered."),
                (false, false) => (Condition::ShownNotDelivered, "Correct the recorded outcome."),
            };
            let is_refused = condition == Condition::Refused && !family.has_answer_against_refusal(job);
            let action = Action::Correct { job: job_ref, attempt, to: outcome, is_refused };
            return Some(Step::new(action, instruction).when(condition).then(Consequence::CorrectedOnce));
        }
        let record = |text: &str| Step::new(Action::Reconcile { job: job_ref, attempt, outcome }, text);
        let seen = self.record.file_on_server().map_or_default(|warning| format!(" {warning}"));
        let step = match (is_delivered, is_refused) {
            (true, _) if let Some(answer) = self.answer_without_trigger() => record(&format!(
                "The partner {} {}, so you can record it as delivered.",
                answer.kind.verb(),
                answer.source()
            )),
            (true, true) => record("Record it as delivered.").when(Condition::AcceptedAfterAll),
            (true, false) => record("Record it as delivered.").when(Condition::PartnerHasFile),
            (false, true) => {
                record("Record it as not delivered, so that the host stops checking.").when(Condition::RefusedAndClosed)
            }
            (false, false) => record(&format!("Record it as not delivered.{seen}")).when(Condition::PartnerLacksFile),
        };
        Some(step.then(if is_delivered { Consequence::EndsCompleted } else { Consequence::EndsNotDelivered }))
    }

    fn cancel(&self) -> Option<Step> {
        let Record { job, conditions, .. } = self.record;
        let cancel = |text| Step::new(Action::Cancel(job.into()), text);
        match job.status {
            // A set that has begun can only be given up.
            _ if conditions.set.as_ref().is_some_and(|set| set.has_begun) => None,
            _ if conditions.pieces.as_ref().is_some_and(|pieces| pieces.has_begun && !pieces.can_send_more()) => None,
            Status::Queued | Status::Running if self.facts.is_run => {
                Some(cancel("Cancel the pieces that have not been sent. Their rows go into the next run."))
            }
            Status::Queued => Some(cancel("Cancel it.").then(Consequence::CanceledUnlessClaimed)),
            Status::Running if job.stop_request.is_none() => Some(cancel("Stop it.").then(Consequence::StopsIfInTime)),
            _ => (self.record.recorded_state() == DeliveryState::AwaitsAutomaticRetry).then(|| {
                let deciding = Action::Cancel(self.record.deciding_job().into());
                Step::new(
                    deciding,
                    "If the file must not be sent, cancel the delivery. That also stops automatic retries.",
                )
            }),
        }
    }

    /// Lets later jobs pass this one in the delivery order.
    pub(super) fn unblock(&self) -> Option<Step> {
        let action = match self.give_up.clone().filter(|_| self.record.holds_up())? {
            Ok(action @ Action::GiveUp { has_rows: true, .. }) => action,
            Ok(_) => Action::ReleasePosition { job: self.job(), is_unknown: false },
            Err(Obstacle::UnknownAndBlocking) => Action::ReleasePosition { job: self.job(), is_unknown: true },
            Err(_) => return None,
        };
        let instruction = "Unblock the later jobs. You cannot retry this one afterward. If it has a serial number, the \
             next job reuses it, unless a file with that number may have arrived.";
        Some(Step::new(action, instruction))
    }
}
