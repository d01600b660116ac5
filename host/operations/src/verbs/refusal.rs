//! Words the planner's refusal, with the facts about the file that a person needs in order to go on.

use waybill_rules::ids::{DestinationId, TenantId};
use waybill_rules::job::model::Job;
use waybill_rules::job::status::EventKind;
use waybill_rules::policy::Conditions;
use waybill_rules::verbs::Obstacle;
use waybill_store::answers::summaries::Standing;
use waybill_store::{AttemptEvent, Pool, ReplacementRefused};

use super::wording;
use crate::actions::action::{Action, Input, JobRef};
use crate::actions::message::Message;
use crate::answers::standing::{advice_on_differences, has_accepted};
use crate::error::OperationError;
use crate::explain::{self, Record, SeenKind, Story, partly_accepted, pieces};
use crate::server_check::cannot_overwrite;
use crate::text::words;

const NOT_MARKED: &str = "No rows were marked for resending.";

/// `record` is that of the file which the obstacle is about.
pub async fn refusal(pool: &Pool, why: Obstacle, record: &Record) -> OperationError {
    Box::pin(worded(pool, why, record)).await.unwrap_or_else(|unreadable| unreadable)
}

async fn worded(pool: &Pool, why: Obstacle, record: &Record) -> Result<OperationError, OperationError> {
    let Record { job, family, conditions, .. } = record;
    let (original, text) = (family.original(job), wording::obstacle(why));
    let explained = |text: String| Message::new(text).see(Action::Explain(job.into()));
    let message = match why {
        Obstacle::HasPieces if let Some(all) = &conditions.pieces => return Ok(pieces::refusal_of_run(all)),
        Obstacle::PartlyAccepted if let Some(answered) = partly_accepted::job_in(family) => {
            return Ok(partly_accepted::refusal(answered, family));
        }
        Obstacle::Purged if let Some(at) = record.purged_at() => Message::new(explain::purged::status(at)),
        Obstacle::CannotBeRebuilt
        | Obstacle::NotDelivered
        | Obstacle::NotKept
        | Obstacle::RowsNotResendable
        | Obstacle::CopyOutdated => not_created(why, job.into()),
        Obstacle::Retired => {
            let resume = Action::EnableDestination { tenant: job.tenant, destination: job.destination };
            Message::new("The destination is retired, and accepts no new jobs. To send to it again, first resume it: ")
                .action(resume)
        }
        Obstacle::Barred => barred(conditions),
        Obstacle::NeedsDecision => {
            explained(format!("{} Nothing was created.", record.risk_of_replacing().unwrap_or(text)))
        }
        Obstacle::CannotOverwrite => {
            let checked = cannot_overwrite(pool, TenantId(job.tenant), DestinationId(job.destination)).await?;
            let checked = checked.map_or_default(|at| format!(" It was checked at {at}."));
            Message::new(format!(
                "{text}{checked} Nothing was created. Have the partner remove the file, then repeat this without "
            ))
            .input(Input::OverwriteAgreement)
            .text(". If their server has changed: ")
            .action(Action::CheckServer { tenant: job.tenant, destination: job.destination })
        }
        Obstacle::FileStillThere if let Some(seen) = family.seen_file(original) => {
            if seen.kind == SeenKind::Another {
                Message::new(format!(
                    "{} Nothing was created. Have the partner remove it, and confirm that with ",
                    seen.sentence()
                ))
                .input(Input::FileRemoved)
                .text("; or, if they have agreed to an overwrite, cite that agreement with ")
                .input(Input::OverwriteAgreement)
                .text(".")
            } else {
                let in_the_way = seen.in_the_way();
                Message::new(format!("{in_the_way} Nothing was created. Once they have removed it, confirm that with "))
                    .input(Input::FileRemoved)
                    .text("; or create a new job with its own key.")
            }
        }
        Obstacle::NotFailed => {
            let refused =
                ReplacementRefused::NotReplaceable { status: original.status, failure_reason: original.failure_reason };
            not_replaceable(&refused, original.into())
        }
        Obstacle::SlotTaken => slot_taken(record),
        Obstacle::NoAttempt => {
            let state = words::state(job.status, job.failure_reason);
            Message::new(format!("The job is {state} and has never started, so there is no outcome to settle."))
        }
        Obstacle::NotEnded | Obstacle::NothingSent | Obstacle::NeverAuthorized | Obstacle::NeverPublished => {
            explained(format!("{text} It is {}; nothing was changed.", words::state(job.status, job.failure_reason)))
        }
        Obstacle::AlreadyCorrected => {
            let by = record
                .event_of_attempt(EventKind::Corrected)
                .map_or_default(|event| format!(" It was corrected {}.", decided(event)));
            explained(format!("{text}{by} Nothing was changed."))
        }
        Obstacle::OtherRetryCounts => {
            let other = family.holder(original.id).map_or_default(|retry| {
                format!(" That one is {}, which is {}.", retry.id, words::state(retry.status, retry.failure_reason))
            });
            explained(format!("{text}{other} Nothing was changed."))
        }
        Obstacle::CopyOpen if let Some(id) = record.open_resend() => not_created(why, JobRef { id, ..job.into() }),
        Obstacle::ReadDifferently if let Some(advice) = record.standing().and_then(advice_on_differences) => {
            Message::new(format!("{NOT_MARKED} {advice}"))
        }
        Obstacle::RowsRepeatAcceptedRows if let Some(standing) = family.standing_of_file(job) => {
            repeats_accepted_rows(job, standing)
        }
        Obstacle::OtherCopy if let Some(copy) = &record.unrefused_copy => Message::new(format!(
            "{NOT_MARKED} The same file went to the partner in the delivery “{copy}”, which they have not refused, so \
             they could get its rows twice. If they confirm that they processed neither copy, add "
        ))
        .input(Input::Anyway)
        .text("."),
        Obstacle::LossNotAccepted => Message::new(format!("Nothing was changed. {text} ")).action(Action::AcceptLoss),
        Obstacle::CopyRepeatsAcceptedRows | Obstacle::CopyRepeatsDecidedRows => {
            let counts = record.standing().filter(|_| why == Obstacle::CopyRepeatsAcceptedRows);
            let counts = counts.map_or_default(|standing| format!(" Their answer: {}.", standing.summary));
            Message::new(format!(
                "Nothing was created. {text}{counts} If the partner has asked for the whole file, repeat this with "
            ))
            .input(Input::Anyway)
            .text(".")
        }
        _ => return Ok(wording::refusal(why, &Box::pin(Story::read(pool, job.into())).await?)),
    };
    Ok(wording::refused(why, message))
}

/// `about` is the job that explains more.
pub(crate) fn not_created(why: Obstacle, about: JobRef) -> Message {
    Message::new("Nothing was created. ").and(wording::obstacle_with_remedy(why)).see(Action::Explain(about))
}

fn repeats_accepted_rows(job: &Job, standing: &Standing) -> Message {
    let accepted = has_accepted(standing);
    let message = Message::new(format!(
        "{NOT_MARKED} The partner {accepted} a part of this file, and would get those rows twice. "
    ));
    if standing.has_rows_to_release {
        let action = Action::ReleaseRefusedRows { job: job.into(), destination: job.destination };
        return message.text("Specify rows by key, or resend only the refused ones: ").action(action);
    }
    let message = message.text("Specify the missing rows by key.");
    if standing.accepted_rows.is_some_and(|rows| rows > 0) {
        return message;
    }
    message.text(" If the partner confirms that they processed nothing, add ").input(Input::Anyway).text(".")
}

/// Who recorded the event, and when.
pub(crate) fn decided(event: &AttemptEvent) -> String {
    format!("by {} at {}", event.observed_by.as_deref().unwrap_or("someone"), words::at(event.recorded_at))
}

fn barred(conditions: &Conditions) -> Message {
    // If nothing else bars it, the person has asked not to use the stored file.
    let rebuilt = || Conditions { replacement_has_file: false, ..conditions.clone() }.bars_replacement();
    Message::new(conditions.bars_replacement().or_else(rebuilt).unwrap_or_default()).text(if conditions.set.is_some() {
        " A new job may send its files a second time, so first ask the partner which of them they have kept."
    } else {
        " Create a new job instead."
    })
}

pub(crate) fn not_replaceable(refused: &ReplacementRefused, original: JobRef) -> Message {
    Message::new(words::sentence(&refused.to_string()))
        .text(" Nothing was created. See what you can do: ")
        .action(Action::Explain(original))
}

/// Names the replacement that is in the way of another.
pub(crate) fn slot_taken(Record { job, family, .. }: &Record) -> Message {
    let said = Message::new(words::sentence(&ReplacementRefused::SlotTaken.to_string()));
    match family.holder(family.original(job).id) {
        None => said.text(" It has changed in the meantime; try again."),
        Some(holder) => {
            let state = words::state(holder.status, holder.failure_reason);
            said.text(format!(" It is {}, which is {state}.", holder.id)).see(Action::Explain(holder.into()))
        }
    }
}
