//! Proposes a remedy for the state of one job, before any plan is known. Only [`super::choose`] makes it advice.

use waybill_rules::job::status::{FailureReason, Status};

use super::Advice;
use crate::action::{Action, JobRef, Outcome};
use crate::explain::alert::Alert;
use crate::explain::api_words::ApiWords;
use crate::explain::delivery::DeliveryState;
use crate::explain::evidence::text;
use crate::explain::partner_side::AnswerKind;
use crate::explain::step::Step;
use crate::explain::{
    Record, adoption, cause, conditions, error_text, file_set, kept_file, partly_accepted, pieces, rows,
};

const NOT_TWICE: &str = "Until you know, do not send it another way: they could get it twice.";
const UNBLOCK: &str = "Unblock the later jobs. You cannot retry this one afterward.";

/// `None` if nothing needs to be done.
pub(super) fn propose(record: &Record) -> Option<Advice> {
    let own = of_state(record, &Steps(&record.steps())).or_else(|| unblock(record));
    let Some(pieces) = &record.conditions.pieces else { return own };
    if record.held {
        return None;
    }
    // A run has no file, so it needs something itself only if it waits, has failed or owes rows.
    let is_own = matches!(record.job.status, Status::Queued | Status::Failed) || rows::owed::step(record).is_some();
    own.filter(|_| is_own).or_else(|| pieces::step_to_first_problem(&record.job, pieces).as_ref().map(in_own_words))
}

struct Steps<'a>(&'a [Step]);

impl Steps<'_> {
    fn find(&self, wanted: impl Fn(&Action) -> bool) -> Option<&Step> {
        self.0.iter().find(|step| step.action.as_ref().is_some_and(&wanted))
    }

    /// This advice, if the state allows such an action.
    fn advise(&self, advice: &str, wanted: impl Fn(&Action) -> bool) -> Option<Advice> {
        self.find(wanted).map(|step| (advice.to_owned(), step.action.clone()))
    }

    /// The likeliest step, in its own words.
    fn first(&self) -> Option<Advice> {
        self.0.first().map(in_own_words)
    }

    /// A new job. One for an uploaded file has no action, because it needs the file.
    fn create(&self, advice: &str) -> Advice {
        self.advise(advice, |action| matches!(action, Action::Create { .. })).unwrap_or((advice.to_owned(), None))
    }
}

fn in_own_words(step: &Step) -> Advice {
    (step.instruction.clone(), step.action.clone())
}

/// The advice for a delivery that needs nothing else, while later jobs still wait for it.
fn unblock(record: &Record) -> Option<Advice> {
    let job = (&record.job).into();
    let action =
        if record.withholds_rows() { Action::GiveUp { job, has_rows: true } } else { Action::ReleaseTurn(job) };
    (record.holds_up() && !record.held && !record.key_in_doubt()).then(|| (UNBLOCK.to_owned(), Some(action)))
}

fn of_state(record: &Record, steps: &Steps<'_>) -> Option<Advice> {
    let (job, deciding) = (&record.job, record.deciding_job());
    if !record.held && !record.key_in_doubt() {
        if let Some(advice) = record.partner.standing.as_ref().and_then(crate::standing::advice_on_differences) {
            return Some((advice, None));
        }
        if let Some(step) = rows::owed::step(record) {
            return Some(in_own_words(&step));
        }
        if record.has_settled_rows() {
            return None;
        }
    }
    if record.purged_at.is_some() || kept_file::is_superseded(job, &record.conditions) {
        return None;
    }
    let is_dismissed = record.problem.as_ref().is_some_and(|problem| problem.dismissed_by.is_some());
    if is_dismissed && job.status != Status::Queued && !record.held && !record.key_in_doubt() {
        return None;
    }
    if record.held || record.key_in_doubt() {
        let advice = format!("Check the partner's server for the file, or ask them whether they have it. {NOT_TWICE}");
        return steps.advise(&advice, |action| matches!(action, Action::Look(_)));
    }
    if record.partner.answer.as_ref().is_some_and(|answer| answer.contradicts_the_record)
        && job.status == Status::Failed
    {
        return Some(("Clear this up with the partner before you send anything again.".to_owned(), None));
    }
    // Rows that were refused in a file of a set that was given up need their own decision.
    if record.conditions.set.as_ref().is_some_and(|set| set.has_begun && set.has_ended())
        && job.status != Status::OutcomeUnknown
        && record.action_to_send_refused_rows().is_none()
    {
        let give_up = super::way_out(record).filter(|_| record.stops_its_set());
        return Some((file_set::PARTLY_DELIVERED.to_owned(), give_up));
    }
    let see_deciding = |advice: &str| Some((advice.to_owned(), Some(Action::Explain(deciding.into()))));
    match (record.recorded_state(), deciding.id == job.id) {
        (DeliveryState::AwaitsStandingOrder, _) => {
            return Some((
                "Wait for the automatic retry. Do not send it another way: they could get it twice.".to_owned(),
                None,
            ));
        }
        (DeliveryState::UnderWay, false) => {
            return see_deciding("Wait for that job. Do not send it another way: they could get it twice.");
        }
        (DeliveryState::Unknown, false) => return see_deciding(&format!("Settle that job's outcome. {NOT_TWICE}")),
        (DeliveryState::Delivered, false) if job.status != Status::OutcomeUnknown => {
            let events = record.family.events(deciding.id);
            let is_doubted = record.family.answer(deciding).is_some_and(|answer| answer.kind.is_against())
                || partly_accepted::job_in(&record.family).is_some()
                || Alert::of(deciding, events, None).is_some();
            return see_deciding("See the job that delivered it.").filter(|_| is_doubted);
        }
        _ => {}
    }
    match job.status {
        Status::Queued => queued(record, steps),
        Status::Running | Status::Delivering => None,
        Status::Completed => completed(record, steps),
        Status::OutcomeUnknown => unknown(record, steps),
        Status::Failed => failed(record, steps),
        Status::Canceled => canceled(record).or_else(|| unsent(record, steps)),
        Status::Rejected | Status::Stopped => unsent(record, steps),
    }
}

fn queued(record: &Record, steps: &Steps<'_>) -> Option<Advice> {
    if let Some(obstacle) = record.conditions.keyed.obstacle.filter(|_| record.conditions.file_to_approve().is_some()) {
        let rows = if record.withholds_rows() { ", and keep its rows owed" } else { "" };
        let advice = format!("This file cannot be sent. {} Give it up{rows}.", obstacle.sentence());
        return Some((advice, super::way_out(record)));
    }
    if record.conditions.file_to_approve().is_some_and(kept_file::has_earlier_content) {
        let advice = "Give it up. Approve it only if the partner should get the same content twice.";
        return Some((advice.to_owned(), super::way_out(record)));
    }
    let needs_a_person = |action: &Action| {
        matches!(action, Action::Approve { .. } | Action::EnableDestination { .. } | Action::ResumeDestination { .. })
    };
    steps.find(needs_a_person).or(steps.find(|action| matches!(action, Action::Explain(_)))).map(in_own_words)
}

/// The advice if the partner's answer speaks against the delivery.
fn after_an_answer(record: &Record, steps: &Steps<'_>) -> Option<Advice> {
    Some(match record.partner.answer.as_ref()?.kind {
        AnswerKind::Received | AnswerKind::Accepted | AnswerKind::PartlyAccepted => return None,
        AnswerKind::Refused if record.rows.is_some() => steps.create(
            "Correct the data and mark this job's rows for resending, or they may be left out as already sent. Then \
             create a job with a new delivery key.",
        ),
        AnswerKind::Refused if record.conditions.set.is_some() => steps.create(
            "Ask the partner whether they process or discard the other files of this set. A new job sends all of them \
             again, so create one only if they discard them.",
        ),
        AnswerKind::Refused => steps.create("Correct the data, then create a job with a new delivery key."),
        AnswerKind::Duplicate | AnswerKind::OtherContent => {
            (format!("Ask the partner what they received for this delivery. {NOT_TWICE}"), None)
        }
    })
}

fn completed(record: &Record, steps: &Steps<'_>) -> Option<Advice> {
    let partner = &record.partner;
    let is_overdue = partner.awaited.is_some_and(|awaited| awaited.over)
        || partner.standing.as_ref().is_some_and(|standing| standing.is_overdue);
    if partner.is_partly_accepted()
        && let Some(step) = partly_accepted::remedy(&record.job, partner)
    {
        return Some(in_own_words(&step));
    }
    after_an_answer(record, steps)
        .or_else(|| record.partner.alert.as_ref().map(|alert| in_own_words(&alert.step(record.after_loss()))))
        .or_else(|| conditions::step_for_unknown_result(&record.conditions).as_ref().map(in_own_words))
        .or_else(|| is_overdue.then(|| ("Ask the partner for their answer.".to_owned(), None)))
        .or_else(|| Some((crate::standing::advice_on_unmatched(partner.standing.as_ref()?)?, None)))
        .or_else(|| Some((crate::standing::advice_on_notices(partner.standing.as_ref()?)?, None)))
}

fn unknown(record: &Record, steps: &Steps<'_>) -> Option<Advice> {
    let settles =
        |wanted| move |action: &Action| matches!(action, Action::Reconcile { outcome, .. } if *outcome == wanted);
    // No other step ends the unknown outcome, which keeps its rows out of every file.
    if record.rows.is_some() && record.partner.answer.as_ref().is_some_and(|answer| answer.kind == AnswerKind::Refused)
    {
        let advice = "The partner refused this file. Correct the data, then settle the job as not delivered so that \
             its rows can be sent again.";
        return steps.advise(advice, settles(Outcome::NotDelivered));
    }
    if let Some(advice) = after_an_answer(record, steps) {
        return Some(advice);
    }
    let partner = &record.partner;
    let ask = match (&partner.triggers, partner.awaited) {
        _ if matches!(ApiWords::of(record), Some(ApiWords::Failed(_))) => {
            "Ask the partner whether they have the whole file. If they kept only some rows, do not settle it, but \
             record their answer as partly accepted, with the rows that they lack."
        }
        (Some(_), _) => "Ask the partner whether they have both the file and its trigger file.",
        (None, Some(awaited)) if !awaited.over => {
            "Wait for the partner's answer, or ask them whether they have the file."
        }
        (None, _) => "Ask the partner whether they have the file.",
    };
    steps
        .advise(&format!("{ask} {NOT_TWICE} If they have it, settle it as delivered."), settles(Outcome::Completed))
        .or_else(|| {
            let advice = format!("{ask} {NOT_TWICE} If they do not have it, settle it as not delivered.");
            steps.advise(&advice, settles(Outcome::NotDelivered))
        })
}

fn failed(record: &Record, steps: &Steps<'_>) -> Option<Advice> {
    let job = &record.job;
    if let Some(other) = partly_accepted::job_in(&record.family).filter(|other| other.id != job.id) {
        let advice = "See the job whose file the partner has accepted in part. Do not send the file again.";
        return Some((advice.to_owned(), Some(Action::Explain(other.into()))));
    }
    if record.recorded_state() == DeliveryState::Found {
        return after_an_answer(record, steps).or_else(|| {
            let earlier = record.family.arrivals().next().unwrap_or(record.family.original(job));
            let advice = "Ask the partner whether they have the file, then settle the job that sent it.";
            Some((advice.to_owned(), (earlier.id != job.id).then(|| Action::Explain(earlier.into()))))
        });
    }
    if let Some(step) = adoption::step(job, &record.family).filter(|_| record.conditions.resends.is_none()) {
        let advice = "Ask the partner where the existing file came from. If it is safe to overwrite, adopt it.";
        return Some((advice.to_owned(), step.action));
    }
    let has_begun = record.conditions.set.as_ref().is_some_and(|set| set.has_begun);
    let is_beyond_repair = has_begun && record.conditions.bars_replacement().is_some();
    if job.failure_reason == Some(FailureReason::FinalNameOccupied)
        && record.family.adopted_file().is_none()
        && !is_beyond_repair
    {
        let is_ours = cause::has_name_of_another_delivery(job, record.family.events(job.id));
        let anew = steps.advise(cause::GIVE_ANOTHER_NAME, |action| is_ours && matches!(action, Action::Create { .. }));
        return anew.or_else(|| steps.first());
    }
    // A replacement has the same scope, so it would lack the parameter too.
    if missing_parameter(record).is_some()
        && let Some(advice) =
            steps.advise("Create a new job with that parameter.", |action| matches!(action, Action::Create { .. }))
    {
        return Some(advice);
    }
    if rows::delivery_after_broken_build(record).is_some() {
        let advice = "A later file was delivered, so a retry may send an empty file. If the query still returns \
             this job's rows, give the job up and keep its rows owed. Otherwise, change the query to \
             return them, then retry.";
        return Some((advice.to_owned(), Some(Action::GiveUp { job: job.into(), has_rows: true })));
    }
    Some(replace(record, steps).unwrap_or_else(|| match (has_begun, record.withholds_rows()) {
        (true, true) => (file_set::REST_CAN_FOLLOW.to_owned(), super::way_out(record)),
        (true, false) => steps.create(file_set::CANNOT_BE_COMPLETED),
        (false, _) => steps.create("If the file is still needed, create a new job."),
    }))
}

/// The advice to replace the job, with the risks that the person has to consider.
fn replace(record: &Record, steps: &Steps<'_>) -> Option<Advice> {
    let action = steps.find(|action| matches!(action, Action::Replace { .. }))?.action.clone();
    let advice = if matches!(action, Some(Action::Replace { file_removed: true, .. })) {
        "The old file was still on the server at the last check. Have the partner delete it before you retry, or this \
         delivery can never be sent again."
            .to_owned()
    } else {
        match record.risk_of_replacing.map(str::to_owned).or(record.family.note_on_later_delivery(&record.conditions)) {
            None => {
                "Fix the cause, then retry. The partner did not receive the file, so it cannot arrive twice.".to_owned()
            }
            Some(risk) => format!("{risk} Retry only if the file is still needed."),
        }
    };
    Some((advice, action))
}

/// The advice for a job that was canceled, if its delivery goes on or an approver has refused its file.
fn canceled(record: &Record) -> Option<Advice> {
    let (job, conditions) = (&record.job, &record.conditions);
    let see = |advice: &str, id| Some((advice.to_owned(), Some(Action::Explain(JobRef { tenant: job.tenant, id }))));
    if let Some(retry) = conditions.unapproved_file.as_ref().and_then(|file| file.separate_retry) {
        return see("See the retry, which has its own delivery key. Do not send this data again.", retry);
    } else if let Some(last) = conditions.set.as_ref().filter(|set| set.is_member()).and_then(|set| set.files.last()) {
        return see("See the set that this file was built for.", last.job);
    }
    let refusal = conditions.refusal()?;
    if let Some(latest) = record.family.jobs().first().filter(|latest| job.id == refusal.job && latest.id != job.id) {
        see("See the latest job of this delivery.", latest.id)
    } else if record.was_not_approved() && record.needs_person() {
        let advice = "Correct the data, then retry. The file is rebuilt, and needs a new approval.";
        Some(match record.family.note_on_later_delivery(conditions) {
            Some(note) => (format!("{note} If they do, give this one up. Otherwise retry it."), super::way_out(record)),
            None => (advice.to_owned(), Some(Action::Retry(job.into()))),
        })
    } else if record.needs_person() {
        let advice = "This file cannot be rebuilt. If a corrected one is needed, send it as a new delivery. Then give \
             this one up.";
        Some((advice.to_owned(), super::way_out(record)))
    } else {
        None
    }
}

fn unsent(record: &Record, steps: &Steps<'_>) -> Option<Advice> {
    let job = &record.job;
    let code = job.rejection.as_ref().and_then(|rejection| rejection.get("code")?.as_str());
    match (code, job.replaces) {
        (Some("nothing_to_send"), Some(_)) if record.problem.is_some() => Some(steps.create(
            "The query no longer returns the rows of the original file. Fix the query or the data, and create a new \
             job. Then give this one up.",
        )),
        (Some("nothing_to_send"), _) => None,
        (Some("rows_moved_on"), _) if record.conditions.resends.is_some() => Some((
            "Ask the partner whether they still need a copy, and give this one up.".to_owned(),
            super::way_out(record),
        )),
        _ if record.family.jobs().len() > 1 => replace(record, steps),
        (None, _) => Some(steps.create("If the file is still needed, create a new job.")),
        (Some("overtaken"), _) => super::way_out(record)
            .map(|end| ("The partner has a newer file, so give this one up.".to_owned(), Some(end))),
        (Some("too_late"), _) => Some(steps.create("If the partner still wants the file, create a new job.")),
        (Some(_), _) => Some(steps.create("Fix that, then create a new job with another key.")),
    }
}

/// The parameter for lack of which the job failed. A schedule gives its own, so there the query is what needs fixing.
pub(super) fn missing_parameter(record: &Record) -> Option<String> {
    let job = &record.job;
    let is_scheduled = waybill_rules::schedule::PERIOD.iter().all(|bound| job.scope.get(bound).is_some());
    let cause = record.family.events(job.id).iter().rev().find_map(|event| text(event, "/cause"))?;
    error_text::parameter_missing_in(cause).filter(|_| !is_scheduled)
}
