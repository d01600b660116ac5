//! Plans `resume`, which ends one wait at every destination that has it for the same cause.

use uuid::Uuid;

use super::plan::{Effect, Plan, Step};
use super::rows::Rows;

#[derive(Debug, Clone, Default)]
pub struct Waits {
    pub named: Destination,
    /// It needs attention for something that a check of its server and queries can show.
    pub can_be_checked: bool,
    /// The destinations that share a wait with it, as far as the caller may resume them.
    pub others: Vec<Destination>,
    /// The sent rows that its ledgers would forget if the person answered no.
    pub sent: Rows,
    pub written_off: Rows,
}

#[derive(Debug, Clone, Default)]
pub struct Destination {
    pub id: Uuid,
    pub name: String,
    pub is_enabled: bool,
    pub queued_jobs: u64,
    pub has_same_refusal: bool,
    pub has_same_question: bool,
}

/// What the person confirms. Each kind of wait needs its own confirmation, so that a request which was meant for one
/// never ends another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Statement {
    /// The cause is fixed. Only with a reason does this also enable the destination.
    Fixed {
        has_reason: bool,
    },
    Answer {
        is_yes: bool,
    },
    LedgerIsComplete,
    LastRun,
    NewQuery,
    AllowOverlap,
}

pub fn resume(waits: &Waits, statement: Statement) -> Plan {
    let step = |effect, one: &Destination| Step {
        effect,
        subject: one.id,
        name: one.name.clone(),
        rows: Rows::default(),
        closing: None,
    };
    let own = |effect| step(effect, &waits.named);
    // The named destination is resumed last. If the request is interrupted, it still has its wait, so the request can
    // be repeated.
    let shared = |effect, shares: fn(&Destination) -> bool| {
        waits.others.iter().filter(move |one| shares(one)).chain([&waits.named]).map(move |one| step(effect, one))
    };
    let steps: Vec<_> = match statement {
        Statement::Fixed { has_reason } => {
            let enables = has_reason && !waits.named.is_enabled;
            let check = (waits.can_be_checked && (enables || waits.named.is_enabled)).then(|| own(Effect::Check));
            let enable = enables.then(|| own(Effect::Enable));
            check.into_iter().chain(shared(Effect::Resume, |one| one.has_same_refusal)).chain(enable).collect()
        }
        Statement::Answer { is_yes: true } => shared(Effect::KeepLedger, |one| one.has_same_question).collect(),
        Statement::Answer { is_yes: false } => {
            let forgotten = Step { rows: waits.written_off.clone(), ..own(Effect::ForgetWriteOffs) };
            let reset = Step { rows: waits.sent.clone(), ..own(Effect::ResetLedger) };
            [reset].into_iter().chain((!forgotten.rows.is_empty()).then_some(forgotten)).collect()
        }
        Statement::LedgerIsComplete => vec![own(Effect::ConfirmLedger)],
        Statement::LastRun => vec![own(Effect::RecordLastRun)],
        Statement::NewQuery => vec![own(Effect::ApproveQuery)],
        Statement::AllowOverlap => vec![own(Effect::AllowOverlap)],
    };
    let goes_on = |one: &&Destination| {
        steps.iter().any(|step| step.subject == one.id && (one.is_enabled || step.effect == Effect::Enable))
    };
    let unblocked_jobs = waits.others.iter().chain([&waits.named]).filter(goes_on).map(|one| one.queued_jobs).sum();
    Plan { unblocked_jobs, ..Plan::of(steps) }
}
