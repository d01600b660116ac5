//! The one step to recommend for each need. Its action is always one that is offered.

use waybill_rules::job::status::Status;
use waybill_rules::verbs::{Obstacle, Refusal};

use super::plans::Plans;
use crate::actions::action::{Action, JobRef, Outcome};
use crate::answers::standing::{self, ACCEPTED_THEN_REFUSED};
use crate::explain::api_words::ApiWords;
use crate::explain::situation::{Doubt, Need, Relation};
use crate::explain::step::Step;
use crate::explain::{Record, cause, file_set, partly_accepted};
use crate::text::titles;
use crate::verbs::wording;

const NOT_TWICE: &str = "Until you know, do not send it another way: they could get it twice.";
const ALL_DUPLICATES: &str = "The partner calls this a duplicate, so ask whether they have processed it before. If they \
    have, give it up and write off its rows. Retry only if they have not.";
const SOME_DUPLICATES: &str = "The partner calls some of the refused rows duplicates, so ask whether they have processed \
    those before, and give up any that they have. Correct the other rows in your database, then retry only those.";

/// This advice, with the action of the offer if there is one.
pub(super) fn advise(advice: &str, offer: Option<Step>) -> Step {
    Step { action: offer.and_then(|step| step.action), ..Step::elsewhere(advice) }
}

impl Plans<'_> {
    pub(super) fn recommend(&self, need: Need<'_>) -> Option<Step> {
        let Record { job, conditions, .. } = self.record;
        let (tenant, destination) = (job.tenant, job.destination);
        Some(match need {
            Need::Member => return None,
            Need::Recovery if self.facts.is_run => Step::new(
                Action::AcceptLoss,
                "Recover the history from the hosts' journals. Without them, ask the partner which pieces they have \
                 before you take the run out of recovery mode.",
            ),
            Need::Recovery => advise(
                &format!("Check the partner's server for the file, or ask them whether they have it. {NOT_TWICE}"),
                self.offers_in_recovery().into_iter().next(),
            ),
            Need::OtherJob(id, relation) => {
                Step::new(Action::Explain(JobRef { tenant, id }), &self.about_other_job(relation))
            }
            Need::AutomaticRetry => {
                Step::elsewhere("Wait for the automatic retry. Do not send it another way: they could get it twice.")
            }
            Need::Ledger(wait) if wait.is_question() => Step::new(
                Action::AnswerQuestion { tenant, destination },
                "Answer the question about the ledger. The partner's details show what changed.",
            ),
            Need::Ledger(_) => Step::new(
                Action::ConfirmLedger { tenant, destination },
                "First skip every row that the partner already has and the ledger lacks. Then confirm that the ledger \
                 is complete, which sends all other rows that the query returns.",
            ),
            Need::Approval => return self.approve(),
            Need::Unsendable(obstacle) => {
                let rows = if self.record.withholds_rows() { ", and keep its rows owed" } else { "" };
                self.advise_giving_up(&format!("This file cannot be sent. {} Give it up{rows}.", obstacle.sentence()))
            }
            Need::SameContent => {
                self.advise_giving_up("Give it up. Approve it only if the partner should get the same content twice.")
            }
            Need::Destination if self.facts.is_retired => self.advise_retired(),
            Need::Destination => return self.resume(),
            Need::Outcome => self.advise_settling(),
            Need::Answer(doubt) => return self.advise_asking(doubt),
            Need::PartlyAccepted => match partly_accepted::remedy(job, self.record.standing())? {
                Step { action: Some(_), instruction, hint, .. } => self.advise_retry(&instruction).with_hint(hint),
                outside => outside,
            },
            Need::Refused => self.advise_after_refusal(),
            Need::Rows(about) => self.advise_on_rows(about),
            Need::EndedSet => advise(file_set::PARTLY_DELIVERED, self.ending().filter(|_| self.record.stops_its_set())),
            Need::FoundFile => Step::elsewhere(&self.about_other_job(Relation::Sender)),
            Need::NameTaken => self.advise_on_taken_name(),
            // A replacement has the same scope, so it would lack the parameter too.
            Need::MissingParameter if let Some(create) = self.create().filter(|step| step.action.is_some()) => {
                advise("Create a new job with that parameter.", Some(create))
            }
            Need::BrokenBuild => self.advise_giving_up(
                "A later file was delivered, so a retry may send an empty file. If the query still returns this job's \
                 rows, give the job up and keep its rows owed. Otherwise, change the query to return them, then retry.",
            ),
            Need::Failure | Need::MissingParameter => {
                self.advise_after_failure().with_hint(self.hint_on_invalid_rows())
            }
            Need::NotApproved if !self.record.was_not_approved() => self.advise_giving_up(
                "This file cannot be rebuilt. If a corrected one is needed, send it as a new delivery. Then give this \
                 one up.",
            ),
            Need::NotApproved => match self.record.family.note_on_later_delivery(conditions) {
                Some(note) => {
                    self.advise_giving_up(&format!("{note} If they do, give this one up. Otherwise retry it."))
                }
                None => {
                    self.advise_retry("Correct the data, then retry. The file is rebuilt, and needs a new approval.")
                }
            },
            Need::Unsent => self.advise_on_unsent(),
            Need::Unblocking => advise("Unblock the later jobs. You cannot retry this one afterward.", self.unblock()),
        })
    }

    /// The advice for a set or a run, if one retry covers what is wrong with its files.
    pub(super) fn retry_of_all_files(&self) -> Option<Step> {
        let plan = self.retry.as_ref().ok().filter(|_| self.has_trouble_beneath())?;
        let advice = "Fix the cause, then retry the delivery. That sends what was refused or not delivered in any of its \
             files, and nothing else.";
        Some(self.advise_retry(if plan.once_accepted.is_empty() { advice } else { ACCEPTED_THEN_REFUSED }))
    }

    /// This advice if a retry would send something and repeat no row. Otherwise, what to do instead.
    pub(super) fn advise_retry(&self, advice: &str) -> Step {
        match &self.retry {
            Ok(plan) if plan.duplicates == 0 => advise(advice, self.retry()),
            Ok(plan) => {
                Step::elsewhere(if plan.duplicates >= plan.sent.count { ALL_DUPLICATES } else { SOME_DUPLICATES })
            }
            Err(Obstacle::Retired) => self.advise_retired(),
            Err(why @ Obstacle::NameUsed) if self.facts.named.refusal == Some(Refusal::WholeFile) => {
                advise(wording::obstacle(*why), self.settle(Outcome::NotDelivered))
            }
            Err(why @ Obstacle::NameUsed) => self.advise_giving_up(wording::obstacle(*why)),
            Err(Obstacle::Delivered) => Step::elsewhere(
                "The refused rows cannot be retried safely. Ask the partner which rows are missing, resend those by \
                 key, and give up this job once they are delivered.",
            ),
            Err(why) => Step::elsewhere(wording::obstacle(*why)),
        }
    }

    /// This advice if the delivery can be given up. Otherwise, what must happen first.
    pub(super) fn advise_giving_up(&self, advice: &str) -> Step {
        match (&self.give_up, self.whole_set()) {
            (_, Some(set)) if !self.facts.is_retired => Step::new(
                Action::Retry(set),
                "The partner has refused rows in other files of this set. Correct their data, and retry the set. After \
                 that, this file can be given up.",
            ),
            (Some(Err(Obstacle::OutcomeUnknown)), Some(set)) => {
                Step::new(Action::Explain(set), "First settle whether the last file of its set has arrived.")
            }
            (Some(Err(_)), Some(_)) => Step::elsewhere(
                "Rows were refused in several files of this incomplete set. To send them again, resume the partner and \
                 retry each file. To write them off with its unsent rows, give up the whole set.",
            ),
            (Some(Err(why)), None) => Step::elsewhere(wording::obstacle(*why)),
            (Some(Ok(_)) | None, _) => advise(advice, self.ending()),
        }
    }

    fn ending(&self) -> Option<Step> {
        Some(Step::new(self.give_up.clone()?.ok()?, "Give it up."))
    }

    pub(super) fn advise_retired(&self) -> Step {
        self.advise_giving_up(wording::obstacle(Obstacle::Retired))
    }

    /// A new job for an uploaded file has no action, because it needs the file.
    fn advise_new_job(&self, advice: &str) -> Step {
        if self.facts.is_retired { self.advise_retired() } else { advise(advice, self.create()) }
    }

    fn about_other_job(&self, relation: Relation) -> String {
        let first_piece = self.record.conditions.pieces.as_ref().and_then(|pieces| pieces.problems.first());
        match relation {
            Relation::DisputedMember => "One file of this set is disputed. Follow the advice for that file.",
            Relation::UnknownMember => "Another file of this set may have arrived. Settle its outcome first.",
            Relation::Set => "See the set that this file was built for.",
            Relation::Piece => {
                let piece = first_piece.map_or_default(|piece| titles::piece(&piece.delivery_key));
                return format!("Open {piece} to see what to do.");
            }
            Relation::Ahead => "See the job before it.",
            Relation::UnderWay => "Wait for that job. Do not send it another way: they could get it twice.",
            Relation::Unknown => return format!("Settle that job's outcome. {NOT_TWICE}"),
            Relation::Delivered => "See the job that delivered it.",
            Relation::PartlyAccepted => {
                "See the job whose file the partner has accepted in part. Do not send the file again."
            }
            Relation::Sender => "Ask the partner whether they have the file, then settle the job that sent it.",
            Relation::SeparateRetry => "See the retry, which has its own delivery key. Do not send this data again.",
            Relation::Latest => "See the latest job of this delivery.",
        }
        .to_owned()
    }

    fn advise_settling(&self) -> Step {
        let partner = &self.record.partner;
        let ask = match (&partner.triggers, partner.awaited) {
            _ if self.record.is_refused() => {
                let advice = "The partner refused this file. Correct the data, then settle the job as not delivered so \
                     that its rows can be sent again.";
                return advise(advice, self.settle(Outcome::NotDelivered));
            }
            _ if let Some(step) = self.answer_without_trigger().and(self.settle(Outcome::Completed)) => return step,
            _ if matches!(ApiWords::of(self.record), Some(ApiWords::Failed(_))) => {
                "Ask the partner whether they have the whole file. If they kept only some rows, do not settle it, but \
                 record their answer as partly accepted, with the rows that they lack."
            }
            (Some(triggers), _) => &format!(
                "Ask the partner whether they have the file and the {}, which starts their processing.",
                triggers.called()
            ),
            (None, Some(awaited)) if !awaited.over => {
                "Wait for the partner's answer, or ask them whether they have the file."
            }
            (None, _) => "Ask the partner whether they have the file.",
        };
        match self.settle(Outcome::Completed) {
            Some(step) => advise(&format!("{ask} {NOT_TWICE} If they have it, settle it as delivered."), Some(step)),
            None => advise(
                &format!("{ask} {NOT_TWICE} If they do not have it, settle it as not delivered."),
                self.settle(Outcome::NotDelivered),
            ),
        }
    }

    fn advise_asking(&self, doubt: Doubt<'_>) -> Option<Step> {
        let standing = self.record.standing();
        let advice = match doubt {
            Doubt::Alert(alert) => return Some(alert.step(self.record.after_loss())),
            Doubt::ReadDifferently => &standing::advice_on_differences(standing?)?,
            Doubt::Unmatched => &standing::advice_on_unmatched(standing?)?,
            Doubt::Notice => &standing::advice_on_notices(standing?)?,
            Doubt::ContradictsFailure => "Clear this up with the partner before you send anything again.",
            Doubt::OtherFile => &format!("Ask the partner what they received for this delivery. {NOT_TWICE}"),
            Doubt::Overdue => "Ask the partner for their answer.",
            Doubt::UnknownResult => {
                let advice = "Ask the partner which rows they have imported, and record their answer. Do not resend \
                     anything before that.";
                return Some(Step::elsewhere(advice).with_hint(Some("`waybill answer show` has the commands.")));
            }
        };
        Some(Step::elsewhere(advice))
    }

    fn advise_after_refusal(&self) -> Step {
        if self.record.withholds_rows() {
            return Step::elsewhere(
                "Ask the partner which rows they have processed. Correct the data, resend the other rows by key, and \
                 give this job up. A new job would leave its rows out as already sent.",
            );
        }
        self.advise_new_job(if self.record.is_in_set() {
            "Ask the partner whether they process or discard the other files of this set. A new job sends all of them \
             again, so create one only if they discard them."
        } else {
            "Correct the data, then create a job with a new delivery key."
        })
    }

    fn advise_on_taken_name(&self) -> Step {
        let Record { job, family, conditions, .. } = self.record;
        let is_own_name = cause::has_name_of_another_delivery(job, family.events(job.id));
        let again = if conditions.set.is_some() { self.retry() } else { self.resend() };
        if let Some(adopt) = self.adopt() {
            advise(
                "Ask the partner where the existing file came from. If it is safe to overwrite, adopt it.",
                Some(adopt),
            )
        } else if self.facts.is_retired {
            self.advise_retired()
        } else if let Some(step) = again {
            step
        } else if is_own_name {
            advise(cause::GIVE_ANOTHER_NAME, self.create())
        } else {
            Step::elsewhere(
                "Ask the partner where the existing file came from. Do not delete that file until you know: it may be \
                 this delivery.",
            )
        }
    }

    fn advise_after_failure(&self) -> Step {
        let Record { family, conditions, risk_of_replacing, .. } = self.record;
        let has_begun = conditions.set.as_ref().is_some_and(|set| set.has_begun);
        let risk = risk_of_replacing.map(str::to_owned).or(family.note_on_later_delivery(conditions));
        match (&self.retry, risk) {
            (Ok(_), _) if self.facts.named.replacing.found.is_some() => self.advise_retry(
                "The old file was still on the server at the last check. Have the partner delete it before you retry, \
                 or this delivery can never be sent again.",
            ),
            (Ok(_), Some(risk)) => self.advise_retry(&format!("{risk} Retry only if the file is still needed.")),
            (Ok(_), None) | (Err(Obstacle::Retired | Obstacle::OutcomeUnknown), _) => self.advise_retry(
                "Fix the cause, then retry. The partner did not receive the file, so it cannot arrive twice.",
            ),
            (Err(Obstacle::CopyCounts), _) => self.advise_giving_up(
                "The file was resent, so do not retry this one. Give it up once the partner has that copy.",
            ),
            (Err(_), _) if has_begun && self.record.withholds_rows() => {
                self.advise_giving_up(file_set::REST_CAN_FOLLOW)
            }
            (Err(_), _) if has_begun => Step::elsewhere(file_set::CANNOT_BE_COMPLETED),
            (Err(_), _) => self.advise_new_job("If the file is still needed, create a new job."),
        }
    }

    fn advise_on_unsent(&self) -> Step {
        match self.record.rejection_code() {
            Some("nothing_to_send") => self.advise_new_job(
                "The query no longer returns the rows of the original file. Fix the query or the data, and create a \
                 new job. Then give this one up.",
            ),
            Some("rows_moved_on") if self.record.conditions.resends.is_some() => {
                self.advise_giving_up("Ask the partner whether they still need a copy, and give this one up.")
            }
            Some("overtaken") => self.advise_giving_up("The partner has a newer file, so give this one up."),
            Some("too_late") => self.advise_new_job("If the partner still wants the file, create a new job."),
            Some(_) => self.advise_new_job("Fix that, then create a new job with another key."),
            None if self.record.job.status == Status::Canceled && self.retry.is_ok() => {
                self.advise_retry("If the file is still needed, retry it. It is rebuilt, and needs a new approval.")
            }
            None => self.advise_new_job("If the file is still needed, create a new job."),
        }
    }
}
