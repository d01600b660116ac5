//! Plans the verbs that act on a delivery: retry, resend and settle.

use super::facts::{Arrival, Delivery, File, Refusal, Stakes};
use super::plan::{Effect, LeftOut, Obstacle, Plan, Step};
use super::rows::Rows;

/// Plans to send again what was refused or not delivered, in the job's own file and in the other files of its set or
/// run.
pub fn retry(delivery: &Delivery, builds_anew: bool) -> Result<Plan, Obstacle> {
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
    match retry(&Delivery { named, beneath, has_more: false, ..delivery.clone() }, false) {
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
    Some(Step { subject: file.replaceable?, ..file.step(effect, rows.clone()) })
}

/// Sends a second copy. A file that may not have arrived is replaced, if the person accepts that risk.
pub fn resend(delivery: &Delivery, may_replace: bool, builds_anew: bool) -> Plan {
    let mut missing = delivery.files().filter(|file| may_replace && file.arrival != Arrival::Delivered);
    let (file, replacement) = (&delivery.named, missing.find_map(|file| replacement(file, builds_anew)));
    Plan::of(vec![replacement.unwrap_or_else(|| file.step(Effect::SendCopy, file.contents.clone()))])
}

/// Sends the rows of a delivered file again, in place of a copy. `rows` are those that still count as sent by it.
pub fn resend_rows(delivery: &Delivery, rows: Rows, was_accepted: bool) -> Result<Plan, Obstacle> {
    let once_accepted = if was_accepted { rows.clone() } else { Rows::default() };
    let plan = finished(delivery, vec![delivery.named.step(Effect::SendRowsAgain, rows)]);
    if delivery.is_retired {
        Err(Obstacle::Retired)
    } else if delivery.named.has_fixed_name {
        Err(Obstacle::NameUsed)
    } else {
        Ok(Plan { once_accepted, ..plan })
    }
}

/// Records whether the file has arrived. A recorded outcome is overturned only on purpose, or if the partner has refused the file.
pub fn settle(delivery: &Delivery, is_delivered: bool, may_overturn: bool) -> Result<Plan, Obstacle> {
    let file = &delivery.named;
    match file.recorded_outcome {
        Some(recorded) if recorded == is_delivered => return Err(Obstacle::AlreadyRecorded),
        Some(true) if file.is_refused_by_partner => {}
        Some(_) if !may_overturn => return Err(Obstacle::OppositeRecorded),
        Some(_) | None => {}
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
