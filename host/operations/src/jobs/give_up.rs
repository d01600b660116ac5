//! One step after which nothing of a delivery leaves or blocks. It can be repeated, also after it was interrupted.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use waybill_rules::job::model::Job;
use waybill_rules::job::status::Status;
use waybill_rules::verbs::{Delivery, Obstacle, Refusal};
use waybill_store::answers::summaries::Standing;
use waybill_store::order::{self, TurnRelease};
use waybill_store::owed::problems::{self, DismissalOutcome, FileState};
use waybill_store::rows::decisions::{self, RowsDecision};
use waybill_store::rows::of_job::FateOfRows;
use waybill_store::rows::owed::WhyOwed;
use waybill_store::{self as store, Pool};

use super::cancel::{CancelRequest, cancel};
use super::held::require_released;
use super::read::{find, record};
use crate::action::{Action, Input, JobRef};
use crate::error::{OperationError, RefusalKind};
use crate::explain::{DeliveryState, Reach, Record};
use crate::message::Message;
use crate::verbs::wording;
use crate::words::counted;

/// How long it waits for a running job to stop, or for the rest of a set to end.
const END_WITHIN: Duration = Duration::from_secs(15);

pub struct GiveUpRequest {
    pub rows: Option<RowsDecision>,
    pub dry_run: bool,
    /// Otherwise the person is an approver, who may only refuse a file that awaits an approval.
    pub is_operator: bool,
    pub cancel: CancelRequest,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct GivenUp {
    #[serde(flatten)]
    pub job: JobRef,
    pub dry_run: bool,
    /// Null if the destination withholds no rows.
    pub decision: Option<RowsDecision>,
    /// How many rows the decision is about.
    pub rows: u64,
}

/// Why a dismissal or a release of this job is refused, if it would send or drop rows unasked.
pub async fn undecided_rows(pool: &Pool, job: &Job) -> Result<Option<Message>, OperationError> {
    if store::job_conditions(pool, job.id).await?.keyed.queries.is_empty() {
        return Ok(None);
    }
    let found = record(pool, job.into()).await?;
    let facts = Box::pin(found.facts(pool, Reach::OwnFiles)).await?;
    Ok((found.has_undecided_rows() || is_about_refusals(&found, &facts)).then(|| {
        question(&found, &facts).text(" Decide with: ").action(Action::GiveUp { job: job.into(), has_rows: true })
    }))
}

fn is_about_refusals(found: &Record, facts: &Delivery) -> bool {
    (found.job.status == Status::Completed || facts.has_only_refusals_left()) && !facts.refused().is_empty()
}

/// Returns what was decided, and the sentences that say so.
pub async fn give_up(pool: &Pool, named: JobRef, request: &GiveUpRequest) -> Result<(GivenUp, String), OperationError> {
    let mut found = record(pool, named).await?;
    if found.delivery().job != named.id {
        found = record(pool, JobRef { id: found.delivery().job, ..named }).await?;
    }
    let job = JobRef::from(&found.job);
    require_released(pool, &found.job).await?;
    let conditions = store::job_conditions(pool, job.id).await?;
    let is_refusal = found.job.status == Status::Queued && conditions.file_to_approve().is_some();
    if !(request.is_operator || (is_refusal && request.rows.is_none_or(|rows| rows == RowsDecision::Held))) {
        let text = "An approver can only refuse a file that needs approval, with its rows set to `held`. Anything else \
             needs the role operator.";
        return Err(OperationError::refused(RefusalKind::Forbidden, "Forbidden", Message::new(text)));
    }
    // A decision about a run covers only the rows that are in none of its pieces.
    let pieces = conditions.pieces.as_ref().filter(|_| found.state_with_rows() != Some(FileState::RowsOwed));
    if pieces.is_some_and(|pieces| {
        !pieces.problems.is_empty() || request.rows.is_some_and(|rows| rows != RowsDecision::Owed)
    }) {
        found.refuse_run()?;
    }
    // The rows of a resend that has not left are those of the first copy, and stay as they are.
    let has_own_rows = conditions.resends.is_none() || found.job.status == Status::Completed;
    let facts = Box::pin(found.facts(pool, Reach::OwnFiles)).await?;
    let asked = request.rows.or((!request.is_operator).then_some(RowsDecision::Held));
    let decision = checked_decision(&found, &facts, if has_own_rows { asked } else { Some(RowsDecision::Owed) })?
        .filter(|_| has_own_rows);
    let given_up = GivenUp { job, dry_run: request.dry_run, decision, rows: facts.at_stake().count };
    let mut effect = decision.map(|decision| effect(&found, &facts, decision)).unwrap_or_default();
    if decision.is_some()
        && conditions.set.as_ref().is_some_and(|set| set.has_begun)
        && found.job.status != Status::Completed
        && !is_about_refusals(&found, &facts)
    {
        effect += " Rows in the delivered files of this set count as sent. If the partner discards an incomplete set, \
             send them again with `waybill row resend --job`.";
    }
    if let Some(pieces) = pieces {
        effect = format!(" So far: {}. The rows of the other pieces are still owed.", pieces.in_short());
    }
    effect += unexplained(found.family.standing(&found.job).as_ref());
    if request.dry_run {
        return Ok((given_up, format!("Nothing was changed. This would give the delivery up.{effect}")));
    }
    let (by, reason) = (&request.cancel.by, request.cancel.reason.as_deref().unwrap_or_default());
    if is_about_refusals(&found, &facts) {
        let problem = JobRef {
            id: conditions.set.as_ref().and_then(|set| set.files.last()).map_or(job.id, |own| own.job),
            ..job
        };
        write_off_refusals(pool, problem, &found, &facts, (by, reason)).await?;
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
    if let Some(decision) = decision {
        let only_stuck = found.state_with_rows() == Some(FileState::RowsOwed);
        while decisions::decide_rows_of(pool, job.id, decision, only_stuck, by, reason).await? {}
    }
    decisions::hold_rows_of(pool, job.id, false).await?;
    let own = store::job_conditions(pool, job.id).await?.set.and_then(|set| set.files.last().map(|file| file.job));
    let release = order::release_turn(pool, own.unwrap_or(job.id), by).await?;
    let turn =
        if release.released { format!(" Later jobs can continue.{}", serial_after(&release)) } else { String::new() };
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
    if !matches!(found.state_with_rows(), Some(FileState::Contradicted | FileState::RowsRefused)) {
        let text = "Nothing was changed, because the partner's refusal is not yet listed as this delivery's problem. Try \
             again in a moment, or once the rest of the set has arrived.";
        return Err(OperationError::try_again("Busy", Message::new(text)));
    }
    for file in facts.files().filter(|file| !file.rows.refused.is_empty()) {
        decisions::note_refusals_written_off(pool, file.job, file.refusal == Some(Refusal::WholeFile), by, reason)
            .await?;
    }
    // A refused file hides the refused rows of another, whose problem opens when its own is closed.
    let has_both = found.state_with_rows() == Some(FileState::Contradicted)
        && facts.files().any(|file| file.refusal == Some(Refusal::SomeRows));
    for _ in 0..=usize::from(has_both) {
        let done = problems::dismiss(pool, problem.tenant, problem.id, by, reason).await?;
        if let (DismissalOutcome::AnotherJob, Some(other)) = (done.outcome, done.found_job) {
            problems::dismiss(pool, problem.tenant, other, by, reason).await?;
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
    let is_in_doubt = found
        .rows
        .as_ref()
        .is_some_and(|rows| rows.fate == FateOfRows::InDoubt || rows.owed.state == Some(FileState::Unknown));
    if is_in_doubt
        || found.job.status == Status::Delivering
        || matches!(found.delivery().state, DeliveryState::Unknown | DeliveryState::Found)
    {
        return refuse(
            "OutcomeUnknown",
            "The partner may have this file, so it cannot be given up before its outcome is settled.",
        );
    }
    if facts.has_refused_siblings && found.job.status == Status::Completed {
        return refuse("RowsOwed", wording::obstacle(Obstacle::RefusedSiblings));
    }
    let rows = facts.at_stake().count;
    if found.job.status == Status::Completed && rows == 0 && !found.has_undecided_rows() {
        return refuse(
            "AlreadyDelivered",
            "The file is delivered, and none of the rows in it is owed. There is nothing to give up.",
        );
    }
    if !found.withholds_rows() {
        return Ok(decision.filter(|_| rows > 0));
    }
    let is_known = found.rows.as_ref().is_some_and(|rows| rows.owed.is_known);
    match (decision, is_about_refusals(found, facts).then(|| Action::Retry((&found.job).into()))) {
        (None, None) if is_known && rows == 0 => Ok(None),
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

fn subject(found: &Record, facts: &Delivery) -> String {
    let rows = facts.at_stake();
    if rows.is_empty() && !found.rows.as_ref().is_some_and(|rows| rows.owed.is_known) {
        return "the rows that are due".to_owned();
    }
    counted(rows.count, if is_about_refusals(found, facts) { "refused row" } else { "row" }) + &wording::sums(&rows)
}

fn question(found: &Record, facts: &Delivery) -> Message {
    Message::new(format!(
        "Nothing was changed. Is the partner still owed {}? Use `owed` to send them in the next file, \
         `written-off` to leave them unsent (for example, if they were paid by hand), or `held` to put them on \
         hold until their values change.{}",
        subject(found, facts),
        unexplained(found.family.standing(&found.job).as_ref())
    ))
}

/// What giving up means for refusals that the partner has not named. It is empty, or begins with a blank.
pub fn unexplained(standing: Option<&Standing>) -> &'static str {
    if standing.is_some_and(|standing| standing.counts_disagree || standing.refused_groups > 0) {
        " The partner may be missing other rows that they did not name. Once the delivery is given up, those rows \
         are not sent again, you get no reminder, and the balance counts them as unconfirmed. Ask the partner, and \
         send the missing rows with `waybill row resend`."
    } else {
        ""
    }
}

fn effect(found: &Record, facts: &Delivery, decision: RowsDecision) -> String {
    let owed = found.rows.as_ref().map(|rows| rows.owed.clone()).unwrap_or_default();
    let rows = subject(found, facts);
    let mut text = match decision {
        RowsDecision::Owed => return format!(" Still owed, for the next file whose query returns them: {rows}."),
        RowsDecision::WrittenOff => format!(" Written off, and excluded from later files: {rows}."),
        RowsDecision::Held if found.waits_for_a_person() => {
            format!(" On hold until an operator retries the file, or their values change: {rows}.")
        }
        RowsDecision::Held => {
            format!(" On hold until their values change, or you mark them as owed or written off: {rows}.")
        }
    };
    if owed.counts.contains_key(&WhyOwed::OnItsWay) {
        text += " Some are in a later file, which may already have been sent.";
    }
    let taken: u64 = found.rows.iter().flat_map(|rows| &rows.queries).map(|one| one.taken).sum();
    if found.job.status != Status::Completed && taken > facts.at_stake().count {
        text += " Its other rows are not affected, and may have arrived in later files.";
    }
    if owed.surplus > 0 {
        text += &format!(" Still owed, because they were not in its file: {}.", counted(owed.surplus, "row"));
    }
    if !owed.is_known {
        text += " The build was interrupted, so rows that it had not read still go into the next file.";
    }
    text
}

/// Stops the delivery, waits until it has ended, and closes its problem.
async fn end(pool: &Pool, job: JobRef, request: &CancelRequest) -> Result<(), OperationError> {
    let dismiss = async |id| {
        problems::dismiss(pool, job.tenant, id, &request.by, request.reason.as_deref().unwrap_or_default()).await
    };
    let status = find(pool, job).await?.status;
    // A dismissal that comes first keeps the state from saying "canceled" of a file that was sent and failed.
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
        match now.delivery().state {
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

/// What a release means for the job's serial number. It is empty, or begins with a blank.
pub fn serial_after(release: &TurnRelease) -> String {
    match release.serial {
        None => String::new(),
        Some(serial) if release.given_back && release.has_periods => {
            format!(" Its serial number, {serial}, goes to the next job, unless the counter restarts first.")
        }
        Some(serial) if release.given_back => format!(" The next job gets its number, {serial}."),
        Some(serial) => format!(
            " The number {serial} is not used again, because the partner may have a file with that number or a later one. Tell them that it may be missing."
        ),
    }
}
