//! Gives a delivery up, so that nothing more of it is sent and it blocks no later one.
//!
//! The operation can be repeated, also after it was interrupted.

use std::time::Duration;

use waybill_rules::file_set::FileSet;
use waybill_rules::ids::TenantId;
use waybill_rules::job::model::Job;
use waybill_rules::job::status::Status;
use waybill_rules::verbs::{Delivery, Obstacle, Refusal};
use waybill_store::order;
use waybill_store::owed::problems::{self, DismissalOutcome, FileState};
use waybill_store::rows::decisions::{self, RowsDecision};
use waybill_store::rows::of_job::FateOfRows;
use waybill_store::rows::owed::WhyOwed;
use waybill_store::{self as store, Pool};

use super::cancel::{CancelRequest, cancel};
use super::give_up_request::{GiveUpRequest, GivenUp, GivingUpAs, is_about_refusals};
use super::give_up_text::{delivered_part, effect, question, serial_after, unexplained};
use super::held::require_not_in_recovery_mode;
use super::read::{find, record};
use crate::action::{Action, Input, JobRef};
use crate::error::{OperationError, RefusalKind};
use crate::explain::file_set::REFUSED_MANIFEST;
use crate::explain::{self, DeliveryState, Reach, Record};
use crate::message::Message;
use crate::verbs::wording;

/// How long it waits for a running job to stop, or for the rest of a set to end.
const END_WITHIN: Duration = Duration::from_secs(15);

/// Why it is refused to dismiss this job or to unblock the jobs behind it, if that would send or drop rows without a
/// decision.
pub async fn undecided_rows(pool: &Pool, job: &Job) -> Result<Option<Message>, OperationError> {
    if store::job_conditions(pool, job.id).await?.keyed.queries.is_empty() {
        return Ok(None);
    }
    let found = record(pool, job.into()).await?;
    if found.is_refused_manifest() {
        return Ok(Some(Message::new(REFUSED_MANIFEST).see(Action::Explain(job.into()))));
    }
    let facts = Box::pin(found.facts(pool, Reach::OwnFiles)).await?;
    if facts.has_refused_siblings && job.status == Status::Completed {
        return Ok(Some(Message::new(wording::obstacle(Obstacle::RefusedSiblings)).see(Action::Explain(job.into()))));
    }
    Ok((found.has_undecided_rows() || is_about_refusals(&found, &facts)).then(|| {
        question(&found, &facts).text(" Decide with: ").action(Action::GiveUp { job: job.into(), has_rows: true })
    }))
}

/// The record of the job that giving up `found` is about. For a file of an incomplete set, that is the job of the set.
pub async fn job_to_give_up(pool: &Pool, found: Record) -> Result<Record, OperationError> {
    let is_own_decision = explain::awaits_approval(&found.job, &found.conditions) || !found.stops_its_set();
    let set = found.conditions.set.as_ref().filter(|set| set.is_member() && !is_own_decision);
    match set.and_then(|set| set.files.last()) {
        Some(last) => record(pool, JobRef { tenant: found.job.tenant, id: last.job }).await,
        None => Ok(Box::pin(disputed_member(pool, &found)).await?.unwrap_or(found)),
    }
}

/// The member that has the problem of a complete set, if closing that problem is all that is left to decide.
async fn disputed_member(pool: &Pool, set: &Record) -> Result<Option<Record>, OperationError> {
    if set.job.status != Status::Completed || set.conditions.set.as_ref().is_none_or(FileSet::is_member) {
        return Ok(None);
    }
    let problem = problems::of_delivery(pool, set.job.tenant, &set.job.delivery_key).await?;
    let Some(id) = problem.and_then(|problem| problem.job).filter(|id| *id != set.job.id) else { return Ok(None) };
    let member = record(pool, JobRef { tenant: set.job.tenant, id }).await?;
    let is_all = member.is_only_a_problem() && set.facts(pool, Reach::OwnFiles).await?.refused().is_empty();
    Ok(is_all.then_some(member))
}

/// Returns what was decided, and the sentences that say so.
pub async fn give_up(pool: &Pool, named: JobRef, request: &GiveUpRequest) -> Result<(GivenUp, String), OperationError> {
    let mut found = record(pool, named).await?;
    // Among jobs that have all ended without a delivery, the latest one has the delivery's problem.
    let has_ended = found.recorded_state().has_ended_undelivered() && found.conditions.refusal().is_some();
    let deciding = found.family.jobs().first().filter(|_| has_ended).map_or(found.delivery().job, |latest| latest.id);
    if deciding != named.id {
        found = record(pool, JobRef { id: deciding, ..named }).await?;
    }
    let found = job_to_give_up(pool, found).await?;
    require_not_in_recovery_mode(pool, &found.job).await?;
    if request.role.refuses(&found, request.rows) {
        return Box::pin(super::refuse::refuse(pool, &found, request)).await;
    } else if request.role == GivingUpAs::Approver {
        let text = "An approver can only refuse a file that needs approval, with its rows set to `held`. Anything else \
             needs the role operator.";
        return Err(OperationError::refused(RefusalKind::Forbidden, "Forbidden", Message::new(text)));
    }
    Box::pin(close(pool, &found, request)).await
}

/// An operator ends the delivery, decides about its rows, and unblocks later jobs.
async fn close(pool: &Pool, found: &Record, request: &GiveUpRequest) -> Result<(GivenUp, String), OperationError> {
    let (job, conditions) = (JobRef::from(&found.job), &found.conditions);
    // A decision about a run covers only the rows that are in none of its pieces.
    let pieces = conditions.pieces.as_ref().filter(|_| found.state_with_rows() != Some(FileState::RowsOwed));
    if pieces.is_some_and(|pieces| {
        !pieces.problems.is_empty()
            || request.rows.is_some_and(|rows| matches!(rows, RowsDecision::WrittenOff | RowsDecision::Held))
    }) {
        found.refuse_run()?;
    }
    // The rows of a resend that was not sent belong to the first copy, and stay as they are.
    let has_own_rows = conditions.resends.is_none() || found.job.status == Status::Completed;
    let facts = Box::pin(found.facts(pool, Reach::OwnFiles)).await?;
    let asked = if has_own_rows { request.rows } else { Some(RowsDecision::Owed) };
    let decision = checked_decision(found, &facts, asked)?.filter(|_| has_own_rows);
    let resends_rows = decision == Some(RowsDecision::AllOwed);
    let is_about_refusals = is_about_refusals(found, &facts) && !resends_rows;
    let mut rows = if resends_rows && facts.has_only_refusals_left() { 0 } else { facts.at_stake().count };
    let mut effect = decision.filter(|_| rows > 0 || !resends_rows).map_or_default(|one| effect(found, &facts, one));
    if !is_about_refusals {
        effect += &delivered_part(&facts, resends_rows);
    }
    if resends_rows {
        rows += facts.named.rows.unconfirmed.count;
    }
    let given_up = GivenUp { job, dry_run: request.dry_run, decision, rows };
    if let Some(pieces) = pieces {
        effect = format!(" So far: {}. The rows of the other pieces are still owed.", pieces.in_short());
    }
    effect += unexplained(found.family.standing(&found.job).as_ref());
    if request.dry_run {
        return Ok((given_up, format!("Nothing was changed. This would give the delivery up.{effect}")));
    }
    let (by, reason) = (&request.cancel.by, request.cancel.reason.as_deref().unwrap_or_default());
    if is_about_refusals {
        let problem = JobRef {
            id: conditions.set.as_ref().and_then(|set| set.files.last()).map_or(job.id, |own| own.job),
            ..job
        };
        write_off_refusals(pool, problem, found, &facts, (by, reason)).await?;
        let first = if facts.has_only_refusals_left() {
            "The set was already given up."
        } else {
            "The file remains recorded as delivered."
        };
        return Ok((given_up, format!("{first}{effect}")));
    }
    decisions::hold_rows_of(pool, job.id, decision.is_some_and(|decision| decision != RowsDecision::Owed)).await?;
    let ended = Box::pin(end(pool, job, &request.cancel)).await;
    if matches!(&ended, Err(OperationError::Refused(refusal)) if refusal.kind == RefusalKind::Conflict) {
        decisions::hold_rows_of(pool, job.id, false).await?;
    }
    ended?;
    // These rows stay on hold until all are marked to be sent again, so that no build takes only some of them.
    while resends_rows && decisions::send_unconfirmed_again(pool, job.id, by, reason).await? {}
    if let Some(decision) = if resends_rows { Some(RowsDecision::Owed) } else { decision } {
        let only_stuck = found.state_with_rows() == Some(FileState::RowsOwed);
        while decisions::decide_rows_of(pool, job.id, decision, only_stuck, by, reason).await? {}
        let withdraws = decision == RowsDecision::Owed && found.rows_that_may_return() > 0;
        while withdraws && decisions::withdraw_missing_rows(pool, job.id).await? {}
    }
    decisions::hold_rows_of(pool, job.id, false).await?;
    let own = store::job_conditions(pool, job.id).await?.set.and_then(|set| set.files.last().map(|file| file.job));
    let release = order::release_turn(pool, own.unwrap_or(job.id), by).await?;
    let turn = release.map_or_default(|serial| format!(" Later jobs can continue.{}", serial_after(serial)));
    let first = if found.job.status == Status::Completed {
        "The file remains recorded as delivered."
    } else {
        "The delivery is given up, and no more of its files will be sent."
    };
    Ok((given_up, format!("{first}{turn}{effect}")))
}

/// Refused rows count as sent, so closing their problem writes them off. `problem` is the job of the whole delivery.
async fn write_off_refusals(
    pool: &Pool,
    problem: JobRef,
    found: &Record,
    facts: &Delivery,
    (by, reason): (&str, &str),
) -> Result<(), OperationError> {
    let has_refused_file =
        facts.files().any(|file| file.refusal == Some(Refusal::WholeFile) && !file.rows.refused.is_empty());
    let state = found.state_with_rows();
    if !(state == Some(FileState::Contradicted) || (state == Some(FileState::RowsRefused) && !has_refused_file)) {
        let text = "Nothing was changed, because the partner's refusal is not yet listed as this delivery's problem. Try \
             again in a moment, or once the rest of the set has arrived.";
        return Err(OperationError::try_again("Busy", Message::new(text)));
    }
    for file in facts.files().filter(|file| !file.rows.refused.is_empty()) {
        decisions::note_refusals_written_off(pool, file.job, file.refusal == Some(Refusal::WholeFile), by, reason)
            .await?;
    }
    // If one file was refused whole and another in part, the second problem opens only when the first is closed. Both
    // must be dismissed.
    let has_both =
        state == Some(FileState::Contradicted) && facts.files().any(|file| file.refusal == Some(Refusal::SomeRows));
    for _ in 0..=usize::from(has_both) {
        let done = problems::dismiss(pool, TenantId(problem.tenant), problem.id, by, reason).await?;
        if let (DismissalOutcome::AnotherJob, Some(other)) = (done.outcome, done.found_job) {
            problems::dismiss(pool, TenantId(problem.tenant), other, by, reason).await?;
        }
    }
    Ok(())
}

/// Refuses what cannot be given up, and a decision that would not do what the person expects.
fn checked_decision(
    found: &Record,
    facts: &Delivery,
    decision: Option<RowsDecision>,
) -> Result<Option<RowsDecision>, OperationError> {
    let refuse = |code, text: &str| {
        Err(OperationError::conflict(code, Message::new(text).see(Action::Explain((&found.job).into()))))
    };
    let is_in_doubt = found.rows.as_ref().is_some_and(|rows| {
        (rows.fate == FateOfRows::InDoubt && found.job.status != Status::Completed)
            || found.state_with_rows() == Some(FileState::Unknown)
    });
    if is_in_doubt
        || found.job.status == Status::Delivering
        || matches!(found.recorded_state(), DeliveryState::Unknown | DeliveryState::Found)
    {
        return refuse(
            "OutcomeUnknown",
            "The partner may have this file, so it cannot be given up before its outcome is settled.",
        );
    }
    if found.is_refused_manifest() {
        return refuse("RowsOwed", REFUSED_MANIFEST);
    }
    if decision == Some(RowsDecision::AllOwed) && found.is_purged() && !facts.delivered_files.is_empty() {
        return refuse(
            "RowsUnknown",
            "Nothing was changed. The set's history is purged, so Waybill cannot tell which of its files the partner \
             has accepted. Ask them, and send the rows of each discarded file with `waybill row resend --job`.",
        );
    }
    if facts.has_refused_siblings && found.job.status == Status::Completed {
        return refuse("RowsOwed", wording::obstacle(Obstacle::RefusedSiblings));
    }
    let rows = facts.at_stake().count;
    if let Some(text) = found.rows.as_ref().and_then(|rows| crate::row_words::withdrawn(rows.owed.withdrawn))
        && rows == 0
        && decision == Some(RowsDecision::WrittenOff)
    {
        return refuse("RowsMovedOn", &format!("Nothing was written off. {text}"));
    }
    if found.job.status == Status::Completed && rows == 0 && !found.has_undecided_rows() {
        return refuse(
            "AlreadyDelivered",
            "The file is delivered, and none of the rows in it is owed. There is nothing to give up.",
        );
    }
    let has_unconfirmed_rows = !facts.delivered_files.is_empty() && !facts.named.rows.unconfirmed.is_empty();
    let decision = match decision {
        Some(RowsDecision::AllOwed) if !has_unconfirmed_rows => Some(RowsDecision::Owed),
        Some(RowsDecision::AllOwed) if found.rows.as_ref().is_some_and(|rows| rows.is_before_loss) => {
            return refuse("BeforeLoss", crate::standing::AFTER_A_LOSS);
        }
        Some(RowsDecision::AllOwed) => return Ok(decision),
        other => other,
    };
    if !found.withholds_rows() {
        return Ok(decision.filter(|_| rows > 0));
    }
    let is_known = found.rows.as_ref().is_some_and(|rows| rows.owed.is_known);
    match (decision, is_about_refusals(found, facts).then(|| Action::Retry((&found.job).into()))) {
        (None, None) if is_known && rows == 0 && !has_unconfirmed_rows => Ok(None),
        (None, _) => Err(OperationError::conflict(
            "RowsOwed",
            question(found, facts).text(" Choose with ").input(Input::Rows).text("."),
        )),
        (Some(RowsDecision::Owed | RowsDecision::Held), Some(release)) => {
            let text = "Nothing was changed. Refused rows can only be written off, or sent again with: ";
            Err(OperationError::conflict("RowsRefused", Message::new(text).action(release)))
        }
        (Some(RowsDecision::WrittenOff | RowsDecision::Held), None) if !is_known && rows == 0 => refuse(
            "RowsUnknown",
            "Nothing was changed. No file was built, so Waybill does not know which rows you mean. Record the rows \
             that the partner received another way with `waybill row skip --keys`, then give up the job with its \
             other rows owed.",
        ),
        (Some(RowsDecision::Held), None)
            if found.rows.as_ref().is_some_and(|rows| rows.owed.counts.contains_key(&WhyOwed::OnItsWay)) =>
        {
            refuse(
                "RowsMovedOn",
                "Nothing was changed. These rows are now in a later file. To put them on hold, give up that file.",
            )
        }
        (Some(_), _) => Ok(decision),
    }
}

/// Stops the delivery, waits until it has ended, and closes its problem.
async fn end(pool: &Pool, job: JobRef, request: &CancelRequest) -> Result<(), OperationError> {
    let dismiss = async |id| {
        problems::dismiss(pool, TenantId(job.tenant), id, &request.by, request.reason.as_deref().unwrap_or_default())
            .await
    };
    let status = find(pool, job).await?.status;
    // Dismiss before canceling. Otherwise a file that was sent and failed would be shown as "canceled".
    if status.is_terminal() {
        dismiss(job.id).await?;
    }
    if status == Status::Completed {
        return Ok(());
    }
    match cancel(pool, job, request).await {
        Err(OperationError::Refused(refusal)) if refusal.kind == RefusalKind::Conflict => {}
        other => drop(other?),
    }
    let until = tokio::time::Instant::now() + END_WITHIN;
    loop {
        let now = record(pool, job).await?;
        // The files of a set end in any order, and the rows of a file that is still queued cannot be decided.
        let set = store::job_conditions(pool, job.id).await?.set;
        let is_set_open = set.as_ref().is_some_and(|set| set.files.iter().any(|file| !file.status.is_terminal()));
        match now.recorded_state() {
            DeliveryState::Partial | DeliveryState::NotDelivered if !is_set_open => break,
            DeliveryState::Delivered | DeliveryState::Unknown | DeliveryState::Found => {
                let text = "It is too late to give up: the file was sent, or may have been. Its rows are unchanged.";
                return Err(OperationError::conflict("TooLate", Message::new(text).see(Action::Explain(job))));
            }
            _ if set.is_some_and(|set| set.continues()) => {
                let text = "It is too late to give up: the partner has part of this set, so the other files follow. \
                     The rows are unchanged. You can give the set up if a file fails, or if you retire the partner.";
                return Err(OperationError::conflict("TooLate", Message::new(text).see(Action::Explain(job))));
            }
            _ if tokio::time::Instant::now() > until => {
                let text = "The delivery was asked to stop, and has not ended yet. Repeat this in a moment.";
                return Err(OperationError::try_again("Busy", Message::new(text)));
            }
            _ => tokio::time::sleep(Duration::from_millis(250)).await,
        }
    }
    if let Some(other) = dismiss(job.id).await?.found_job.filter(|other| *other != job.id) {
        // Rows that were refused in a delivered file of the set need a decision of their own.
        let shown = record(pool, JobRef { id: other, ..job }).await?;
        if !(shown.job.status == Status::Completed && shown.withholds_rows()) {
            dismiss(other).await?;
        }
    }
    Ok(())
}
