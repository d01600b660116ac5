//! Lists the steps that a person can take with a job in its current state, and what each would mean.

mod offers;
mod replacement;
mod unsent;

use waybill_rules::job::model::Job;
use waybill_rules::job::status::{EventKind, FailureReason, Status};

use self::offers::{Scope, correct, create, held_up, look, look_at_original, reconcile, record_refusal};
pub(crate) use self::replacement::in_the_way;
use self::replacement::{once_more, replace};
use self::unsent::{create_anew, with_another_scope};
use super::family::Family;
use super::partner_side::{AnswerKind, PartnerAnswer, PartnerSide, SeenKind};
use super::queue_reason::QueueReason;
use super::step::{Condition, Consequence, Step};
use super::trigger::Unconfirmed;
use super::{adoption, partly_accepted};
use crate::action::{Action, Outcome};
use crate::words::at;

/// The warning against sending the file by other means while the outcome is unknown.
const NOT_TWICE: &str = "Until you know, do not send it another way: they could get it twice.";

/// The steps that the state allows, the likeliest first.
pub(super) fn steps(job: &Job, family: &Family, partner: &PartnerSide, queue: &QueueReason<'_>) -> Vec<Step> {
    let mut events = family.events(job.id).iter();
    let corrected = events.any(|event| event.kind == EventKind::Corrected && Some(event.attempt) == job.attempt);
    let mut steps = match job.status {
        Status::Queued => queued(job, queue),
        Status::Running if job.stop_request.is_some() => {
            vec![Step::new(Action::Watch(job.into()), "Wait.").then(Consequence::EndsStopped)]
        }
        Status::Running => {
            vec![Step::new(Action::Cancel(job.into()), "Stop it.").then(Consequence::StopsIfInTime)]
        }
        Status::Delivering => {
            vec![Step::new(
                Action::Watch(job.into()),
                "Wait for the outcome. A delivery in progress cannot be changed or stopped.",
            )]
        }
        Status::OutcomeUnknown => unknown(job, family, partner),
        Status::Completed if partner.is_partly_accepted() => partly_accepted::steps(job, partner),
        Status::Completed => completed(job, family, partner, corrected),
        Status::Failed => failed(job, family, partner, corrected),
        Status::Rejected => unsent::rejected(job, family),
        Status::Canceled | Status::Stopped => unsent::ended(job, family),
    };
    if partner.is_partly_accepted() {
        partly_accepted::remove_repetitions(&mut steps);
    }
    steps
}

/// The step for a lost file that was not kept, and whose query sends all its rows each time.
pub(super) fn build_lost_file(job: &Job) -> Step {
    let instruction = "If the partner has lost the file, create a new job, because the file itself is not kept. The new \
         file has today's data. If they have already processed the first one, they get its rows twice.";
    create(job, Scope::Same, instruction)
}

fn queued(job: &Job, queue: &QueueReason<'_>) -> Vec<Step> {
    let start_now = queue.scheduled.map(|_| {
        Step::new(
            Action::StartNow { job: job.into(), version: job.version },
            "Start it ahead of its start time, as soon as the destination's rules allow.",
        )
    });
    start_now
        .into_iter()
        .chain(held_up(job, queue.destination))
        .chain([
            Step::new(Action::Cancel(job.into()), "Cancel it.").then(Consequence::CanceledUnlessClaimed),
            Step::new(
                Action::Edit { job: job.into(), version: job.version },
                "Change its scope, destination or start time.",
            )
            .then(Consequence::NewVersion),
        ])
        .collect()
}

/// The partner's acknowledgment, if it speaks against the delivery.
fn against(partner: &PartnerSide) -> Option<&PartnerAnswer> {
    partner.answer.as_ref().filter(|answer| answer.kind.is_against())
}

/// The steps for a refused file: first a new job, which is possible immediately, and then the steps that deliver the same
/// key again. `record` is the step that records that the partner does not have the file.
fn refused(job: &Job, family: &Family, partner: &PartnerSide, record: Step) -> Vec<Step> {
    let seen = partner.seen_file.map_or_default(|seen| format!(" {}", seen.sentence()));
    let gone = partner.seen_file.is_some_and(|seen| seen.kind == SeenKind::Nothing);
    let mut steps = vec![create(
        job,
        Scope::Same,
        &format!(
            "The partner refused it.{seen} Correct the data, then create a new job, which gets its own key and file name."
        ),
    )];
    let original = family.original(job);
    if family.holder(original.id).is_some_and(|holder| holder.id != job.id) {
        steps.push(record);
        steps.extend(replace(job, family));
        return steps;
    }
    if !gone {
        steps.push(Step::elsewhere(
            "Or deliver it again under the same key: have the partner remove the file first, with everything that belongs to it (checksum, trigger, their answer), then take the next steps in this order.",
        ));
    }
    steps.push(record);
    match replace(job, family) {
        Some(replace) => steps.push(replace),
        // The recorded outcome has to be corrected first.
        None if original.id == job.id || original.status.is_replaceable(original.failure_reason) => steps.push(
            once_more(original, "Retry the delivery.")
                .when(Condition::PreviousStepDone)
                .then(Consequence::OverwritesNothing),
        ),
        None => {}
    }
    steps
}

fn unknown(job: &Job, family: &Family, partner: &PartnerSide) -> Vec<Step> {
    let mut steps = match against(partner) {
        Some(PartnerAnswer { kind: AnswerKind::Refused, .. }) => {
            let record =
                reconcile(job, Outcome::NotDelivered, "Record it as not delivered, so that the host stops checking.")
                    .when(Condition::RefusedAndClosed);
            let mut steps = refused(job, family, partner, record);
            // The database refuses to complete a job whose file cannot have arrived. A file that is found then is
            // somebody else's.
            if family.may_have_arrived(job) {
                steps.push(
                    reconcile(job, Outcome::Completed, "Record it as delivered.").when(Condition::AcceptedAfterAll),
                );
            }
            return steps;
        }
        Some(answer) => vec![Step::elsewhere(&format!(
            "The partner {}: ask them what they received. {NOT_TWICE}",
            answer.kind.verb()
        ))],
        None => match &partner.triggers {
            Some(triggers) => without_trigger(job, family, partner.answer.as_ref(), triggers),
            None => vec![Step::elsewhere(&match partner.awaited.filter(|awaited| !awaited.over) {
                Some(awaited) => format!(
                    "Wait until {} for the partner's answer, which settles the outcome. If none arrives, ask them \
                     whether they have the file. {NOT_TWICE}",
                    at(awaited.until)
                ),
                None => format!("Ask the partner whether they have the file. {NOT_TWICE}"),
            })],
        },
    };
    steps.extend(partner.alert.as_ref().map(|alert| alert.step(partner.after_loss.as_deref())));
    steps.extend(
        look(job, partner.later_looks, "Check the partner's server now.")
            .map(|step| step.then(Consequence::SettledIfProven)),
    );
    // The store refuses to complete a job whose file cannot have arrived. A file that is found then is somebody else's.
    let offered = |step: &Step| matches!(step.action, Some(Action::Reconcile { outcome: Outcome::Completed, .. }));
    if family.may_have_arrived(job) && !steps.iter().any(offered) {
        steps.push(reconcile(job, Outcome::Completed, "Record it as delivered.").when(Condition::PartnerHasFile));
    }
    steps.push(reconcile(job, Outcome::NotDelivered, "Record it as not delivered.").when(Condition::PartnerLacksFile));
    steps.extend(replace(job, family));
    steps
}

/// The first steps if only an unconfirmed trigger keeps the outcome unknown. The partner's acknowledgment counts for this
/// job if it cannot have meant another job of the key.
fn without_trigger(job: &Job, family: &Family, answer: Option<&PartnerAnswer>, triggers: &Unconfirmed) -> Vec<Step> {
    let called = triggers.called();
    let by_hand = "ask them to process the file without it, or create it there yourself, as agreed with them. Waybill does not send it later. Then record what they have.";
    match answer.filter(|_| family.key(job).publishes <= 1) {
        Some(answer) => vec![
            reconcile(
                job,
                Outcome::Completed,
                &format!("The partner {} {}, so you can record it as delivered.", answer.kind.verb(), answer.source()),
            ),
            Step::elsewhere(&format!("Only if they are still waiting for the {called}: {by_hand}")),
        ],
        None => vec![
            Step::elsewhere(&format!(
                "Ask the partner whether they have the file and the {called}, which starts their processing. {NOT_TWICE}"
            )),
            Step::elsewhere(&format!("If they have the file but not the {called}: {by_hand}")),
        ],
    }
}

fn completed(job: &Job, family: &Family, partner: &PartnerSide, corrected: bool) -> Vec<Step> {
    if let Some(PartnerAnswer { kind: AnswerKind::Refused, .. }) = against(partner) {
        let record = record_refusal(job, !family.has_answer_against_refusal(job)).when(Condition::Refused);
        let steps = refused(job, family, partner, record);
        return if corrected { steps.into_iter().take(1).chain([settled_outside()]).collect() } else { steps };
    }
    if job.delivery_authorized_at.is_none() {
        return vec![Step::elsewhere(
            "No action is needed: the job was closed as delivered after a restore. If that was wrong, create a new \
             job.",
        )];
    }
    if corrected {
        return vec![settled_outside()];
    }
    let first =
        match (against(partner), partner.awaited) {
            (Some(answer), _) => format!("The partner {}: ask them what they received.", answer.kind.verb()),
            (None, Some(awaited)) if awaited.over => {
                "Ask the partner for the agreed answer, which has not arrived.".to_owned()
            }
            (None, Some(awaited)) => {
                format!(
                    "No action is needed unless the partner's answer reports a problem. Waybill checks for that answer \
                 until {}.",
                    at(awaited.until)
                )
            }
            (None, None) => match partner.standing.as_ref().filter(|one| {
                one.awaited_until.is_some() || one.answer_with_notices.is_some() || one.unmatched_parts > 0
            }) {
                Some(standing) if standing.unreported_rows > 0 => {
                    "Review the answer that mentions rows without a result. `waybill job answers` lists those rows."
                }
                Some(standing) if standing.is_overdue => "Ask the partner for their decision, which has not arrived.",
                Some(standing) if standing.unmatched_parts > 0 => {
                    "Match or dismiss the answer that may be about this job. `waybill job answers` shows what it says."
                }
                Some(standing) if standing.answer_with_notices.is_some() => {
                    "Read the partner's notice, then dismiss the answer that contains it. `waybill job answers` shows \
                 the notice."
                }
                Some(_) => "Nothing, unless the partner's next answer says otherwise.",
                None => "No action is needed: the job is done.",
            }
            .to_owned(),
        };
    let (condition, instruction) = match partner.awaited {
        Some(_) => (Condition::PartnerAnswered, "Check for the answer now."),
        None => (Condition::PartnerMissesFile, "Check their server for the file now."),
    };
    let look = look(job, partner.later_looks, instruction).map(|step| step.when(condition));
    let correct =
        correct(job, Outcome::NotDelivered, "Correct the recorded outcome.").when(Condition::ShownNotDelivered);
    [partner.alert.as_ref().map_or_else(|| Step::elsewhere(&first), |alert| alert.step(partner.after_loss.as_deref()))]
        .into_iter()
        .chain(look)
        .chain([correct])
        .collect()
}

fn failed(job: &Job, family: &Family, partner: &PartnerSide, corrected: bool) -> Vec<Step> {
    let replacement = family
        .holder(job.replaces.unwrap_or(job.id))
        .filter(|holder| holder.id != job.id && holder.status == Status::Completed);
    if let Some(replacement) =
        replacement.filter(|_| partner.answer.is_none() && job.failure_reason != Some(FailureReason::OriginalDelivered))
    {
        let means = format!("No action is needed: the retry job {} delivered the file.", replacement.id);
        return vec![Step::new(Action::Explain(replacement.into()), &means)];
    }
    let contradiction = partner.answer.as_ref().filter(|answer| answer.contradicts_the_record);
    let mut steps: Vec<Step> = contradiction.map(contradicted).into_iter().collect();
    steps.extend(match job.failure_reason {
        Some(FailureReason::BuildFailed | FailureReason::AttemptsExhausted) | None => {
            vec![Step::elsewhere("Fix the cause shown above. Until then, a new job like this one fails the same way.")]
        }
        Some(FailureReason::NotDelivered) => {
            vec![Step::elsewhere("Fix the cause shown above, with the partner if it is on their side.")]
        }
        Some(FailureReason::FinalNameOccupied) if family.adopted_file().is_some() => Vec::new(),
        Some(FailureReason::FinalNameOccupied)
            if super::cause::has_name_of_another_delivery(job, family.events(job.id)) =>
        {
            vec![Step::elsewhere(super::cause::GIVE_ANOTHER_NAME)]
        }
        Some(FailureReason::FinalNameOccupied) => [Step::elsewhere(
            "Ask the partner where the existing file came from. Do not delete that file: it may be this delivery.",
        )]
        .into_iter()
        .chain(adoption::step(job, family))
        .chain(
            look(job, partner.later_looks, "Check that the file name is now free.")
                .map(|step| step.when(Condition::FileRemoved)),
        )
        .collect(),
        Some(FailureReason::OriginalDelivered) => {
            let see = |earlier: &Job| {
                Step::new(
                    Action::Explain(earlier.into()),
                    "Open the earlier job that may have sent the file, and settle its outcome.",
                )
            };
            let mut steps: Vec<_> = family.arrivals().filter(|earlier| earlier.id != job.id).map(see).collect();
            if steps.is_empty() {
                steps.push(look_at_original(job));
            }
            steps.push(create_anew(job));
            steps
        }
    });
    steps.extend(replace(job, family));
    let may_be_ours = match job.failure_reason {
        Some(FailureReason::FinalNameOccupied) => family.key(job).publishes > 0,
        Some(FailureReason::OriginalDelivered) => true,
        Some(FailureReason::BuildFailed | FailureReason::AttemptsExhausted | FailureReason::NotDelivered) | None => {
            false
        }
    };
    if job.replaces.is_none() && !may_be_ours {
        steps.push(match job.failure_reason {
            Some(FailureReason::BuildFailed) => with_another_scope(job),
            Some(_) | None => create_anew(job),
        });
    }
    let another_counts = job
        .replaces
        .and_then(|original| family.holder(original))
        .is_some_and(|holder| holder.id != job.id && holder.status != Status::Failed);
    // The store refuses this if the file cannot have arrived, or while another replacement counts as the key's delivery.
    if family.may_have_arrived(job) && !another_counts {
        steps.push(if corrected {
            settled_outside()
        } else {
            correct(job, Outcome::Completed, "Correct the recorded outcome.").when(Condition::ShownDelivered)
        });
    }
    steps
}

fn contradicted(answer: &PartnerAnswer) -> Step {
    Step::elsewhere(&format!(
        "The partner {}, which contradicts the recorded outcome. Clear this up with them before you send anything \
         again.",
        answer.kind.verb()
    ))
}

fn settled_outside() -> Step {
    Step::elsewhere(
        "The outcome was already corrected, which is possible only once. Resolve anything further outside Waybill.",
    )
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::explain::status_text::tests::job;

    fn replacement(id: u128, status: Status, reason: Option<FailureReason>) -> Job {
        Job { id: Uuid::from_u128(id), replaces: Some(Uuid::from_u128(1)), ..job(status, reason, true, true) }
    }

    fn commands(job: &Job, family: &[&Job]) -> Vec<String> {
        let family = Family::of(family.iter().map(|job| (*job).clone()).collect());
        steps(job, &family, &PartnerSide::default(), &QueueReason::default())
            .into_iter()
            .filter_map(|step| step.command())
            .collect()
    }

    #[test]
    fn rpl_01_what_is_offered_of_a_failed_replacement_is_to_replace_its_original() {
        let original = job(Status::Failed, Some(FailureReason::NotDelivered), true, true);
        let failed = replacement(7, Status::Failed, Some(FailureReason::NotDelivered));
        let offered = commands(&failed, &[&failed, &original]);
        let replace = format!("waybill job retry {} ", original.id);
        assert!(offered.iter().any(|command| command.starts_with(&replace)), "{offered:?}");
        assert!(offered.iter().any(|command| command.starts_with("waybill job settle ")), "{offered:?}");
    }

    #[test]
    fn rpl_02_while_another_replacement_exists_only_showing_it_is_offered() {
        let original = job(Status::OutcomeUnknown, None, true, true);
        let failed = replacement(7, Status::Failed, Some(FailureReason::NotDelivered));
        let holder = replacement(8, Status::Queued, None);
        let explain = format!("waybill job explain {}", holder.id);
        for job in [&failed, &original] {
            let offered = commands(job, &[&holder, &failed, &original]);
            assert!(offered.iter().any(|command| command.starts_with(&explain)), "{offered:?}");
            for refused in ["waybill job retry", "--anyway"] {
                assert!(!offered.iter().any(|command| command.contains(refused)), "{offered:?}");
            }
        }
        let delivered = job(Status::Completed, None, true, true);
        let offered = commands(&failed, &[&failed, &delivered]);
        assert!(!offered.iter().any(|command| command.contains("job retry")), "{offered:?}");
    }
}
