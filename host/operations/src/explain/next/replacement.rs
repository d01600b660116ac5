//! When a replacement is offered, and with which warning.

use waybill_rules::job::model::Job;
use waybill_rules::job::status::{FailureReason, Status};

use crate::action::Action;
use crate::explain::adoption;
use crate::explain::family::Family;
use crate::explain::partner_side::{SeenFile, SeenKind};
use crate::explain::step::{Consequence, Step};

const AGAIN: &str = "Send it again with the same delivery key.";

/// Offers to replace the original, if its state allows that and no other replacement is in the way.
pub(super) fn replace(job: &Job, family: &Family) -> Option<Step> {
    let original = family.original(job);
    if let Some(holder) = family.holder(original.id) {
        let instruction = format!("See the retry job {}, which is {}.", holder.id, holder.status);
        return (holder.id != job.id).then(|| Step::new(Action::Explain(holder.into()), &instruction));
    }
    if !family.is_replaceable(original) {
        return None;
    }
    let same_scope = (job.failure_reason == Some(FailureReason::BuildFailed)).then_some(Consequence::SameScope);
    if let Some(seen) = family.seen_file(original).filter(|seen| seen.may_be_ours()) {
        return Some(once_more(original, &format!("{AGAIN} {}", in_the_way(seen))).then(same_scope));
    }
    let risk = match (original.delivery_authorized_at.is_some(), original.status == Status::OutcomeUnknown) {
        (_, true) => Consequence::MayArriveTwice,
        (true, false) => Consequence::TwiceIfRecordWrong,
        (false, false) => Consequence::FirstSending,
    };
    let action = replacing(original, false);
    if let Some(file) = family.adopted_file() {
        let overwrites = if file.overtaken { adoption::OVERTAKEN } else { "It overwrites the adopted file." };
        return Some(Step::new(action, &format!("{AGAIN} {overwrites}")).then(risk).then(same_scope));
    }
    if let Some(seen) = family.seen_file(original).filter(|seen| seen.kind == SeenKind::Another) {
        let instruction = format!("{AGAIN} {} Have the partner remove it first.", seen.sentence());
        return Some(once_more(original, &instruction).then(risk).then(same_scope));
    }
    Some(Step::new(action, AGAIN).then(risk).then(Consequence::OverwritesNothing).then(same_scope))
}

/// A replacement after the partner has removed the file that was there.
pub(super) fn once_more(original: &Job, instruction: &str) -> Step {
    Step::new(replacing(original, true), instruction)
}

fn replacing(original: &Job, file_removed: bool) -> Action {
    Action::Replace { job: original.into(), file_removed, is_unknown: original.status == Status::OutcomeUnknown }
}

/// Says what a replacement would do while the final name has a file that may be the original's.
pub fn in_the_way(seen: SeenFile) -> String {
    let can = if matches!(seen.kind, SeenKind::OfOurSize | SeenKind::Unmeasured) { "may" } else { "can" };
    format!(
        "{} Have the partner delete it first, with its trigger and checksum files, or this delivery {can} never be sent again.",
        seen.sentence()
    )
}
