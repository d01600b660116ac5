//! Plans the verbs that act on a delivery: retry, resend and settle.

use uuid::Uuid;

use super::closing::Refusal;
use super::facts::{Arrival, Delivery, File, Marking, Stakes};
use super::plan::{Effect, LeftOut, Obstacle, Plan, Refused, Step};
use super::replacement::{Statements, is_candidate, obstacle_to_replacing};
use super::rows::Rows;
use crate::job::status::Status;

/// Plans to send again what was refused or not delivered, in the job's own file and in the other files of its set or
/// run.
pub fn retry(delivery: &Delivery, stated: Statements) -> Result<Plan, Refused> {
    let named = &delivery.named;
    match steps_of_retry(delivery, stated.builds_anew) {
        Ok(plan) => with_possible_replacements(delivery, plan, stated),
        // The earlier retry that is under way is the better reason.
        Err(Obstacle::UnderWay) if named.replacing.has_active_retry && !delivery.is_run => Err(Refused {
            why: obstacle_to_replacing(named, stated).unwrap_or(Obstacle::UnderWay),
            file: Some(named.job),
        }),
        Err(why) => Err(why.into()),
    }
}

/// Refuses the whole plan if one of its files cannot be replaced, because the person may only have to state something.
fn with_possible_replacements(delivery: &Delivery, plan: Plan, stated: Statements) -> Result<Plan, Refused> {
    let is_replaced = |file: &&File| plan.steps.iter().any(|step| step.effect.creates_job() && step.name == file.name);
    let refused = |file: &File| Some(Refused { why: obstacle_to_replacing(file, stated)?, file: Some(file.job) });
    let first = delivery.files().filter(is_replaced).find_map(refused);
    first.map_or(Ok(plan), Err)
}

fn steps_of_retry(delivery: &Delivery, builds_anew: bool) -> Result<Plan, Obstacle> {
    let plan = of_each(delivery, delivery.files(), |file| retry_file(file, builds_anew))?;
    let is_sent = |file: &&File| plan.steps.iter().any(|step| step.subject == file.job);
    let accepted = delivery.files().filter(|file| file.was_accepted).filter(is_sent);
    let once_accepted = accepted.map(|file| file.rows.refused.clone()).sum();
    if delivery.is_retired { Err(Obstacle::Retired) } else { Ok(Plan { once_accepted, ..plan }) }
}

/// Retries the refused rows among those that a person has selected. The facts have only the selected rows.
pub fn retry_rows(delivery: &Delivery) -> Result<Plan, Obstacle> {
    let with_refusals = |file: &File| file.arrival == Arrival::Delivered && !file.rows.refused.is_empty();
    let named = if with_refusals(&delivery.named) {
        delivery.named.clone()
    } else {
        File { arrival: Arrival::Delivered, ..File::default() }
    };
    let beneath = delivery.beneath.iter().filter(|file| with_refusals(file)).cloned().collect();
    match steps_of_retry(&Delivery { named, beneath, has_more: false, ..delivery.clone() }, false) {
        Err(Obstacle::Delivered) => Ok(Plan::default()),
        other => other,
    }
}

/// Writes off the selected rows that are refused, or that the delivery owes and no file has. The facts have only the selected rows.
pub fn write_off_rows(delivery: &Delivery) -> Plan {
    let step = |file: &File| {
        let Stakes { refused, due, held, stuck, .. } = file.rows.clone();
        let rows: Rows = match file.arrival {
            // Each file of a set reports the rows that the whole set owes, so those count only once.
            Arrival::Delivered if !delivery.is_run && file.job != delivery.named.job => refused,
            _ if !delivery.is_run && file.job != delivery.named.job => Rows::default(),
            Arrival::Delivered => [refused, due, held, stuck].into_iter().sum(),
            // The due rows of a failed file can still be sent with it.
            Arrival::NotDelivered => [held, stuck].into_iter().sum(),
            Arrival::UnderWay | Arrival::Unknown => stuck,
        };
        (!rows.is_empty()).then(|| file.step(Effect::WriteOffRows, rows))
    };
    Plan::of(delivery.files().filter_map(step).collect())
}

fn retry_file(file: &File, builds_anew: bool) -> Result<Step, Obstacle> {
    let refused = file.rows.refused.clone();
    match (file.arrival, file.refusal.filter(|_| !refused.is_empty())) {
        (Arrival::Unknown, _) => Err(Obstacle::OutcomeUnknown),
        (Arrival::UnderWay, _) => Err(Obstacle::UnderWay),
        (Arrival::Delivered, None) => Err(Obstacle::Delivered),
        (Arrival::Delivered, Some(Refusal::WholeFile)) if file.ending.is_before_loss => Err(Obstacle::BeforeLoss),
        (Arrival::Delivered, Some(Refusal::WholeFile)) if let Some(why) = obstacle_to_marking(file.marking, false) => {
            Err(why)
        }
        (Arrival::Delivered, Some(_)) if file.has_fixed_name => Err(Obstacle::NameUsed),
        (Arrival::Delivered, Some(Refusal::WholeFile)) => Ok(file.step(Effect::SendRowsOfRefusedFile, refused)),
        (Arrival::Delivered, Some(Refusal::SomeRows)) => Ok(file.step(Effect::SendRefusedRows, refused)),
        (Arrival::NotDelivered, _) if file.was_not_approved => new_approval(file).ok_or(Obstacle::NotReplaceable),
        (Arrival::NotDelivered, _) => replacement(file, builds_anew).ok_or(Obstacle::NotReplaceable),
    }
}

fn new_approval(file: &File) -> Option<Step> {
    let rows: Rows = if file.has_ledger {
        [&file.rows.held, &file.rows.due].into_iter().cloned().sum()
    } else {
        file.contents.clone()
    };
    (!(file.has_ledger && rows.is_empty())).then(|| file.step(Effect::BuildForApproval, rows))
}

fn replacement(file: &File, builds_anew: bool) -> Option<Step> {
    let effect = if file.is_kept && !builds_anew { Effect::SendKeptFile } else { Effect::BuildAgain };
    let rows = if file.has_ledger { &file.rows.due } else { &file.contents };
    is_candidate(file).then(|| Step { subject: file.replacing.original, ..file.step(effect, rows.clone()) })
}

/// Replaces the first file that may not have arrived, for a person who accepts that risk. `None` if there is no such file.
pub fn replace_missing(delivery: &Delivery, stated: Statements) -> Option<Result<Plan, Refused>> {
    let mut missing = delivery.files().filter(|file| file.arrival != Arrival::Delivered);
    let step = missing.find_map(|file| replacement(file, stated.builds_anew))?;
    Some(with_possible_replacements(delivery, Plan::of(vec![step]), stated))
}

/// What a person asks for with a second copy, and the facts about the files that it would repeat.
#[derive(Debug, Clone, Copy, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct Copying {
    /// The partner has asked for the whole file, although they have processed a part of it.
    pub anyway: bool,
    /// The person has asked for the file's rows with today's values, which is not possible.
    pub wants_rows: bool,
    pub is_partly_accepted: bool,
    /// The partner has refused one of the files, and some of its rows were retried or written off since.
    pub has_decided_rows: bool,
    /// The file is another job's, such as the first copy of a resend, so only the database knows whether it can be sent.
    pub is_of_other_job: bool,
    pub is_stored: bool,
    /// The copy is one of a whole set, and a file of that set is not delivered.
    pub is_set_incomplete: bool,
    /// A newer version of one of its rows has been sent since.
    pub is_outdated: bool,
    /// An earlier copy may still be sent, or may have arrived.
    pub has_open_copy: bool,
    pub earlier_copies: u64,
}

/// Sends a second copy of a delivered file or set.
pub fn copy(delivery: &Delivery, facts: Copying) -> Result<Plan, Obstacle> {
    let file = &delivery.named;
    let reasons = [
        (facts.wants_rows, Obstacle::RowsNotResendable),
        (delivery.is_run, Obstacle::HasPieces),
        (facts.is_partly_accepted && !facts.anyway, Obstacle::CopyRepeatsAcceptedRows),
        (facts.has_decided_rows && !facts.anyway, Obstacle::CopyRepeatsDecidedRows),
        (
            !facts.is_of_other_job && (file.arrival != Arrival::Delivered || facts.is_set_incomplete),
            Obstacle::NotDelivered,
        ),
        (!facts.is_of_other_job && !facts.is_stored, Obstacle::NotKept),
        (facts.is_outdated, Obstacle::CopyOutdated),
        (facts.has_open_copy, Obstacle::CopyOpen),
        (delivery.is_retired, Obstacle::Retired),
    ];
    let plan = Plan::of(vec![file.step(Effect::SendCopy, file.contents.clone())]);
    Obstacle::first_of(reasons).map_or(Ok(Plan { earlier_copies: facts.earlier_copies, ..plan }), Err)
}

/// Sends the rows of a delivered file again, in place of a copy. `rows` are those that still count as sent by it.
pub fn resend_rows(delivery: &Delivery, rows: Rows, was_accepted: bool) -> Result<Plan, Obstacle> {
    let once_accepted = if was_accepted { rows.clone() } else { Rows::default() };
    let plan = finished(delivery, vec![delivery.named.step(Effect::SendRowsAgain, rows)]);
    if delivery.is_retired {
        Err(Obstacle::Retired)
    } else if delivery.named.has_fixed_name {
        Err(Obstacle::NameUsed)
    } else if let Some(why) = obstacle_to_marking(delivery.named.marking, false) {
        Err(why)
    } else {
        Ok(Plan { once_accepted, ..plan })
    }
}

/// Why the rows of a whole file are not sent again. With `anyway`, the partner has confirmed that they processed none,
/// which counts unless their answers name an accepted row.
pub fn obstacle_to_marking(facts: Marking, anyway: bool) -> Option<Obstacle> {
    Obstacle::first_of([
        (facts.is_read_differently, Obstacle::ReadDifferently),
        (facts.accepted_rows.is_some_and(|rows| rows > 0 || !anyway), Obstacle::RowsRepeatAcceptedRows),
        (facts.has_unrefused_copy && !anyway, Obstacle::OtherCopy),
    ])
}

/// Records whether the file has arrived. A recorded outcome is overturned only on purpose, or if the partner has refused the file.
pub fn settle(
    delivery: &Delivery,
    is_delivered: bool,
    may_overturn: bool,
    attempt: Option<Uuid>,
) -> Result<Plan, Obstacle> {
    let file = &delivery.named;
    match file.recorded_outcome {
        Some(recorded) if recorded == is_delivered => return Err(Obstacle::AlreadyRecorded),
        Some(true) if file.is_refused_by_partner => {}
        Some(_) if !may_overturn => return Err(Obstacle::OppositeRecorded),
        Some(_) | None => {}
    }
    // The database refuses a request that names another attempt.
    let of_attempt =
        || obstacle_of_attempt(file, is_delivered).filter(|_| attempt.is_none() || attempt == file.settling.attempt);
    if let Some(why) = obstacle_to_settling(delivery, is_delivered, attempt.is_some()).or_else(of_attempt) {
        return Err(why);
    }
    let effect = if is_delivered { Effect::RecordDelivered } else { Effect::RecordNotDelivered };
    // The other rows of a refused file have been retried or written off.
    let is_partly_decided = delivery.beneath.is_empty()
        && file.refusal == Some(Refusal::WholeFile)
        && (1..file.contents.count).contains(&file.rows.refused.count);
    let owed = if is_partly_decided { &file.rows.refused } else { &file.contents };
    Ok(Plan {
        sent: if file.has_ledger && !is_delivered { owed.clone() } else { Rows::default() },
        unblocked_jobs: delivery.blocked_jobs.filter(|_| is_delivered).unwrap_or_default(),
        ..Plan::of(vec![file.step(effect, file.contents.clone())])
    })
}

/// Why a person cannot record this outcome for the job, whatever is recorded so far. The database checks the attempt.
pub fn obstacle_to_settling(delivery: &Delivery, is_delivered: bool, names_attempt: bool) -> Option<Obstacle> {
    let (facts, job) = (&delivery.named.ending, &delivery.named.settling);
    let has_attempt = job.attempt.is_some() || (job.may_lack_attempts && facts.awaits_recovery);
    let reasons = [
        (delivery.is_run, Obstacle::HasPieces),
        (facts.is_purged, Obstacle::Purged),
        (!(has_attempt || names_attempt), Obstacle::NoAttempt),
        (facts.is_partly_accepted && !is_delivered, Obstacle::PartlyAccepted),
        (facts.awaits_recovery && !is_delivered, Obstacle::LossNotAccepted),
    ];
    Obstacle::first_of(reasons)
}

/// Why the job's current attempt cannot get this outcome.
fn obstacle_of_attempt(file: &File, is_delivered: bool) -> Option<Obstacle> {
    let (job, is_correction) = (&file.settling, file.recorded_outcome.is_some());
    let reasons = [
        (matches!(job.status, Some(Status::Queued | Status::Running | Status::Delivering)), Obstacle::NotEnded),
        (matches!(job.status, Some(Status::Canceled | Status::Rejected | Status::Stopped)), Obstacle::NothingSent),
        (is_correction && !job.was_authorized, Obstacle::NeverAuthorized),
        (is_delivered && !job.may_have_published, Obstacle::NeverPublished),
        (is_correction && job.is_corrected, Obstacle::AlreadyCorrected),
        (is_correction && is_delivered && job.has_other_retry, Obstacle::OtherRetryCounts),
    ];
    Obstacle::first_of(reasons).filter(|_| !job.may_lack_attempts)
}

/// Combines the decisions about each file into a plan. If there is no step, returns the most informative obstacle.
pub(super) fn of_each<'a>(
    delivery: &Delivery,
    files: impl Iterator<Item = &'a File>,
    decide: impl Fn(&File) -> Result<Step, Obstacle>,
) -> Result<Plan, Obstacle> {
    let (mut steps, mut left_out, mut last) = (Vec::new(), Vec::new(), Obstacle::NotReplaceable);
    for file in files {
        match decide(file) {
            Ok(step) => steps.push(step),
            Err(why @ (Obstacle::Delivered | Obstacle::UnderWay)) => last = why,
            Err(why) if delivery.is_run && file.job == delivery.named.job => last = why,
            Err(why) => left_out.push(LeftOut { name: file.name.clone(), why }),
        }
    }
    if steps.is_empty() {
        return Err(left_out.first().map_or(last, |first| first.why));
    }
    Ok(Plan { left_out, has_more: delivery.has_more, ..finished(delivery, steps) })
}

pub(super) fn finished(delivery: &Delivery, steps: Vec<Step>) -> Plan {
    let awaits_file = steps.iter().any(|step| step.effect.awaits_next_file() && !step.rows.is_empty());
    Plan { needs_run: awaits_file && !delivery.has_next_run && !delivery.is_retired, ..Plan::of(steps) }
}
