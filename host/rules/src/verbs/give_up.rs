//! Plans the verb `give up`, with all its refusals.
//!
//! The rows of a delivery are in three groups: those that the partner has refused, those that need a person for another
//! reason, and those that wait for a file. A write-off covers all three, so that none is sent after it was paid by hand.

use super::closing::{Closing, RowsDecision};
use super::deliveries::{finished, of_each};
use super::facts::{Arrival, Delivery, File, Stakes};
use super::plan::{Effect, Obstacle, Plan, Step};
use super::rows::Rows;
use crate::status::delivery::FileState;

/// The roles of a person who gives a delivery up.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum GivingUpAs {
    /// An operator closes the delivery.
    #[default]
    Operator,
    /// An approver can only refuse a file that awaits an approval, which leaves the delivery owed.
    Approver,
    Both,
}

/// What a person asks for.
#[derive(Debug, Clone, Copy, Default)]
pub struct GiveUp {
    pub rows: Option<RowsDecision>,
    pub role: GivingUpAs,
    /// Later jobs may pass an unknown outcome.
    pub anyway: bool,
    /// The person has seen the plan, or is only asking for it.
    pub is_confirmed: bool,
}

impl GiveUp {
    /// True if this is an approver's refusal of the file. A person with both roles acts as an operator by deciding about the rows.
    fn is_refusal_of(self, file: &File) -> bool {
        self.role != GivingUpAs::Operator
            && file.ending.awaits_approval
            && self.rows.is_none_or(|rows| rows == RowsDecision::Held)
    }
}

/// Plans to give up whatever is unfinished in the job, its set or its run. A file that may have arrived cannot be given
/// up, but it can stop blocking later jobs in the delivery order.
pub fn give_up(delivery: &Delivery, request: GiveUp) -> Result<Plan, Obstacle> {
    let file = &delivery.named;
    // An approver who names no decision puts the rows on hold.
    let is_approver = request.role == GivingUpAs::Approver || request.is_refusal_of(file);
    let decision = request.rows.or(is_approver.then_some(RowsDecision::Held));
    // A run whose pieces are merely waiting can be canceled as a whole.
    let has_problems = delivery.beneath.iter().any(|piece| piece.arrival != Arrival::UnderWay);
    if delivery.is_run && (has_problems || (stops_rows(decision) && !delivery.beneath.is_empty())) {
        return confirmed(of_pieces(delivery, request, decision)?, request);
    }
    let effect = match file.arrival {
        // The rest of the set would be sent if that file turns out to have arrived, so it must be settled first.
        Arrival::UnderWay if !delivery.is_run && delivery.beneath.iter().any(|one| one.arrival == Arrival::Unknown) => {
            return Err(Obstacle::OutcomeUnknown);
        }
        // The files of a set share one problem, so closing it would write off the others' rows too.
        Arrival::Delivered if delivery.has_refused_siblings => return Err(Obstacle::RefusedSiblings),
        Arrival::Unknown if delivery.blocked_jobs.is_some() && decision.is_none() => {
            request.anyway.then_some(Effect::LetOthersPass).ok_or(Obstacle::UnknownAndBlocking)?
        }
        _ if file.is_only_a_problem && decision.is_none() && delivery.refused().is_empty() => Effect::CloseProblem,
        Arrival::Unknown => return Err(Obstacle::OutcomeUnknown),
        _ => return give_up_as_one(delivery, request),
    };
    Ok(with_consequences(delivery, file.step(effect, Rows::default())))
}

/// Plans to end a file, a set, or a run whose pieces need no decisions of their own.
pub fn give_up_as_one(delivery: &Delivery, request: GiveUp) -> Result<Plan, Obstacle> {
    let step = close(delivery, request)?;
    let retried = if step.effect == Effect::WriteOff { delivery.retried() } else { Rows::default() };
    confirmed(Plan { retried, ..with_consequences(delivery, step) }, request)
}

/// A write-off undoes an earlier decision to send rows only if the person has seen that in the plan.
fn confirmed(plan: Plan, request: GiveUp) -> Result<Plan, Obstacle> {
    if plan.retried.is_empty() || request.is_confirmed { Ok(plan) } else { Err(Obstacle::RowsRetried) }
}

const fn stops_rows(decision: Option<RowsDecision>) -> bool {
    matches!(decision, Some(RowsDecision::WrittenOff | RowsDecision::Held))
}

fn with_consequences(delivery: &Delivery, step: Step) -> Plan {
    let file = &delivery.named;
    let is_sent_again = step.closing.as_ref().is_some_and(|closing| closing.decision == Some(RowsDecision::AllOwed));
    let is_incomplete = file.arrival != Arrival::Delivered || !delivery.delivered_files.is_empty();
    Plan {
        still_owed: delivery.retried_apart(),
        unconfirmed: if is_incomplete && !is_sent_again { file.rows.unconfirmed.clone() } else { Rows::default() },
        delivered_files: delivery.delivered_files.clone(),
        unblocked_jobs: delivery.blocked_jobs.unwrap_or_default(),
        ..finished(delivery, vec![step])
    }
}

fn of_pieces(run: &Delivery, request: GiveUp, decision: Option<RowsDecision>) -> Result<Plan, Obstacle> {
    let alone = |piece: &File| Delivery { named: piece.clone(), ..Delivery::default() };
    let obstacle = |piece: &File| match piece.arrival {
        Arrival::Unknown => Some(Obstacle::OutcomeUnknown),
        Arrival::Delivered if alone(piece).at_stake().is_empty() => Some(Obstacle::Delivered),
        Arrival::Delivered | Arrival::UnderWay | Arrival::NotDelivered => None,
    };
    if decision.is_none() && run.beneath.iter().any(|piece| obstacle(piece).is_none()) {
        return Err(Obstacle::RowsUndecided);
    }
    let plan =
        of_each(run, run.beneath.iter(), |piece| obstacle(piece).map_or_else(|| close(&alone(piece), request), Err))?;
    let is_written_off =
        |piece: &&File| plan.steps.iter().any(|step| step.subject == piece.job && step.effect == Effect::WriteOff);
    let retried = run.beneath.iter().filter(is_written_off).map(|piece| alone(piece).retried()).sum();
    // The rows that the run has left out, such as invalid ones, are in none of its pieces.
    let left_out: Rows = [&run.named.rows.held, &run.named.rows.stuck].into_iter().cloned().sum();
    let own = (decision == Some(RowsDecision::WrittenOff) && !left_out.is_empty()).then(|| {
        let closing = Closing { decision, covers_unsent_rows: true, only_stuck_rows: true, ..Closing::default() };
        Step { closing: Some(closing), ..run.named.step(Effect::WriteOffRows, left_out) }
    });
    let steps = plan.steps.into_iter().chain(own).collect();
    Ok(Plan { retried, left_out: plan.left_out, has_more: plan.has_more, ..finished(run, steps) })
}

/// The step that ends one delivery, and decides about its rows.
fn close(delivery: &Delivery, request: GiveUp) -> Result<Step, Obstacle> {
    let file = &delivery.named;
    let closing = if file.ending.is_in_recovery_mode {
        return Err(Obstacle::RecoveryMode);
    } else if request.is_refusal_of(file) {
        let decision = file.has_ledger.then_some(RowsDecision::Held);
        Closing { is_refusal: true, decision, covers_unsent_rows: true, ..Closing::default() }
    } else if request.role == GivingUpAs::Approver {
        return Err(Obstacle::OnlyRefusal);
    } else {
        closing_by_operator(delivery, request.rows)?
    };
    let mut rows = match closing.decision {
        _ if delivery.is_run => delivery.files().map(File::unsent).sum(),
        Some(RowsDecision::WrittenOff) => delivery.at_stake(),
        _ => delivery.unsent(),
    };
    if closing.decision == Some(RowsDecision::AllOwed) {
        rows = [rows, file.rows.unconfirmed.clone()].into_iter().sum();
    }
    let effect = match closing.decision {
        Some(RowsDecision::WrittenOff) => Effect::WriteOff,
        Some(RowsDecision::Held) => Effect::Hold,
        Some(RowsDecision::Owed | RowsDecision::AllOwed) | None => Effect::GiveUp,
    };
    Ok(Step { closing: Some(closing), ..file.step(effect, rows) })
}

fn closing_by_operator(delivery: &Delivery, asked: Option<RowsDecision>) -> Result<Closing, Obstacle> {
    let file = &delivery.named;
    // The rows of a resend that was not sent belong to the first copy, and stay as they are.
    let has_own_rows = !file.ending.is_resend || file.is_completed();
    if let Some(why) = obstacle(delivery, asked.filter(|_| has_own_rows)) {
        return Err(why);
    }
    let decision = if has_own_rows { checked_decision(delivery, asked)? } else { None };
    let is_written_off = decision == Some(RowsDecision::WrittenOff);
    let refused = delivery.files().filter(|one| is_written_off && !delivery.is_run && !one.rows.refused.is_empty());
    // Only the refusals of a delivery that has ended otherwise are left to decide.
    let has_ended = is_written_off && delivery.is_about_refusals();
    let closing = Closing {
        is_refusal: false,
        ends_delivery: !has_ended,
        was_delivered: file.is_completed(),
        decision,
        covers_unsent_rows: !(has_ended && delivery.unsent().is_empty()),
        only_stuck_rows: (file.is_completed() || file.has_only_stuck_rows()) && file.waiting().is_empty(),
        withdraws_rows: matches!(decision, Some(RowsDecision::Owed | RowsDecision::AllOwed))
            && file.ending.has_rows_that_may_return,
        refused_files: refused.filter_map(|one| Some((one.job, one.refusal?))).collect(),
    };
    if has_ended && !closing.finds_refusals_in(file.ending.state) {
        return Err(Obstacle::RefusalNotListed);
    }
    Ok(closing)
}

/// Why the delivery cannot be given up in its present state.
fn obstacle(delivery: &Delivery, asked: Option<RowsDecision>) -> Option<Obstacle> {
    let (file, facts) = (&delivery.named, &delivery.named.ending);
    let has_no_rows = delivery.at_stake().is_empty();
    let reasons = [
        // A decision about a run as a whole covers only the rows that are in none of its pieces.
        (
            delivery.is_run && !file.has_only_stuck_rows() && (delivery.has_troubled_pieces || stops_rows(asked)),
            Obstacle::HasPieces,
        ),
        (facts.may_have_arrived || facts.state == Some(FileState::Unknown), Obstacle::OutcomeUnknown),
        (facts.is_refused_manifest, Obstacle::RefusedManifest),
        (
            asked == Some(RowsDecision::AllOwed) && facts.is_purged && !delivery.delivered_files.is_empty(),
            Obstacle::SetPurged,
        ),
        (delivery.has_refused_siblings && file.is_completed(), Obstacle::RefusedSiblings),
        (delivery.is_delivered_part_of_open_set() && has_no_rows, Obstacle::PartOfOpenSet),
        (facts.has_withdrawn_rows && has_no_rows && asked == Some(RowsDecision::WrittenOff), Obstacle::RowsWithdrawn),
        (file.is_completed() && has_no_rows && !facts.has_undecided_rows, Obstacle::NothingOwed),
    ];
    Obstacle::first_of(reasons)
}

/// Refuses a decision that would not do what the person expects. Returns `None` if there is nothing to decide.
fn checked_decision(delivery: &Delivery, asked: Option<RowsDecision>) -> Result<Option<RowsDecision>, Obstacle> {
    use RowsDecision::{AllOwed, Held, Owed, WrittenOff};
    let (file, has_rows) = (&delivery.named, !delivery.at_stake().is_empty());
    let has_unconfirmed_rows = !delivery.delivered_files.is_empty() && !file.rows.unconfirmed.is_empty();
    let decision = if asked == Some(AllOwed) && !has_unconfirmed_rows { Some(Owed) } else { asked };
    match decision {
        Some(AllOwed) if file.ending.is_before_loss => Err(Obstacle::SetBeforeLoss),
        Some(AllOwed) => Ok(decision),
        _ if !file.has_ledger => Ok(decision.filter(|_| has_rows)),
        None if file.ending.are_rows_known && !has_rows && !has_unconfirmed_rows => Ok(None),
        None => Err(Obstacle::RowsUndecided),
        Some(Owed | Held) if delivery.is_about_refusals() => Err(Obstacle::RowsRefused),
        Some(WrittenOff | Held) if !file.ending.are_rows_known && !has_rows => Err(Obstacle::RowsUnknown),
        Some(Held) if !file.rows.carried.is_empty() => Err(Obstacle::RowsInLaterFile),
        Some(Owed | WrittenOff | Held) => Ok(decision),
    }
}

impl Delivery {
    /// The rows that a write-off of the named file or set covers.
    pub fn at_stake(&self) -> Rows {
        let refused = if self.is_run { Rows::default() } else { self.refused() };
        [refused, self.unsent()].into_iter().sum()
    }

    /// The rows that the delivery owes, or has in a file that was not sent.
    pub fn unsent(&self) -> Rows {
        // Each file of a set reports the rows of the whole set, and only the end of the set decides about those.
        if self.is_delivered_part_of_open_set() { Rows::default() } else { self.named.unsent() }
    }

    /// True if the partner has refused rows of a delivery that has ended. They can only be retried or written off.
    pub fn is_about_refusals(&self) -> bool {
        let is_abandoned = self.is_abandoned_with_refusals && self.blocked_jobs.is_none() && self.unsent().is_empty();
        (self.named.is_completed() || is_abandoned) && !self.is_run && !self.refused().is_empty()
    }

    /// Keeps only the first group of rows that has any: the refused rows, those that need a person, or the others.
    /// The unsent files of a set come before its refused rows.
    #[must_use]
    pub fn first_group(mut self) -> Self {
        let is_about_refusals = self.is_about_refusals();
        if is_about_refusals || self.named.has_only_stuck_rows() {
            self.retried_in_other_group = self.retried();
            let Stakes { due, carried, retried, .. } = &mut self.named.rows;
            [*due, *carried, *retried] = Default::default();
        }
        if is_about_refusals {
            [self.named.rows.held, self.named.rows.stuck] = Default::default();
        } else {
            for file in self.beneath.iter_mut().chain([&mut self.named]) {
                file.rows.refused = Rows::default();
            }
        }
        self
    }

    /// The rows at stake that a later file would send because of an earlier decision, such as a retry.
    pub fn retried(&self) -> Rows {
        let has_arrived = self.files().all(|file| file.arrival == Arrival::Delivered);
        if self.is_delivered_part_of_open_set() {
            Rows::default()
        } else if has_arrived || self.is_abandoned_with_refusals {
            self.named.waiting()
        } else {
            self.named.rows.retried.clone()
        }
    }

    /// The retried rows that are not at stake.
    fn retried_apart(&self) -> Rows {
        if self.is_delivered_part_of_open_set() {
            self.named.rows.retried.clone()
        } else {
            self.retried_in_other_group.clone()
        }
    }

    fn is_delivered_part_of_open_set(&self) -> bool {
        self.is_member_of_open_set && self.named.is_completed()
    }
}

impl File {
    fn is_completed(&self) -> bool {
        self.recorded_outcome == Some(true)
    }

    /// True if the file itself needs no attention, but some of its rows do.
    pub fn has_only_stuck_rows(&self) -> bool {
        self.ending.state == Some(FileState::RowsOwed)
    }

    fn waiting(&self) -> Rows {
        [&self.rows.due, &self.rows.carried].into_iter().cloned().sum()
    }

    fn unsent(&self) -> Rows {
        [self.waiting(), self.rows.held.clone(), self.rows.stuck.clone()].into_iter().sum()
    }
}
