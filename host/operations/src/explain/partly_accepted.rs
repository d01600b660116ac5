//! What can be done about a file of which the partner has accepted only some rows.
//!
//! Whatever sends the file or its data again would repeat the accepted rows, so no such step is offered or allowed.

use waybill_rules::job::model::Job;
use waybill_rules::job::status::Status;
use waybill_store::answers::summaries::Standing;

use super::family::Family;
use super::partner_side::AnswerKind;
use super::step::Step;
use crate::actions::action::Action;
use crate::actions::message::Message;
use crate::answers::standing::{AFTER_A_LOSS, has_accepted, has_all_rows_accepted};
use crate::error::OperationError;

/// The one thing to do. `None` once all refused rows are marked to be sent again.
pub(super) fn remedy(job: &Job, standing: Option<&Standing>) -> Option<Step> {
    let reasons = Some("`waybill job answers` lists the refused rows with the partner's reasons.");
    match standing {
        Some(standing) if standing.has_doubtful_labels => Some(Step::elsewhere(
            "Find the rows that the partner means in the file that was sent, correct them, and resend them by their \
             keys. Give this job up only if it then still needs attention.",
        )),
        Some(standing) if standing.has_rows_to_release => Some(Step::new(
            Action::ReleaseRefusedRows { job: job.into(), destination: job.destination },
            &format!(
                "Correct the {} rows in your database, then retry them. Only those rows are sent again, in the next \
                 file, if the query still returns them.",
                standing.refused_or_returned()
            ),
        ).with_hint(reasons)),
        Some(standing) if standing.is_disputed => Some(Step::elsewhere(
            "The partner's answers contradict each other. Ask what they processed, and resend nothing until you \
             know. Then send only what they are missing, and give this job up.",
        )),
        Some(standing) if standing.may_have_left_again => Some(Step::elsewhere(AFTER_A_LOSS)),
        Some(standing) if has_all_rows_accepted(standing) => {
            Some(Step::elsewhere("Ask the partner what is missing. They have all the rows, so do not resend any."))
        }
        Some(standing) if standing.counts_disagree && standing.needs_person => Some(Step::elsewhere(
            "Ask the partner what they processed, resend the missing rows by key, and give this job up. If the \
             builder does not write one record per row, set `merges_rows = true` under [builder] so that the counts \
             are not compared.",
        )),
        Some(standing) if standing.shows_no_acceptance && standing.refused_groups > 0 && standing.needs_person => {
            let advice = "Ask the partner whether they processed any of the file. If they processed nothing, correct the \
                 data and resend all rows. Otherwise send only what they are missing, and give this job up.";
            let hint = format!("`waybill row resend --job {} --anyway --reason WHY` resends all rows.", job.id);
            Some(Step::elsewhere(advice).with_hint(Some(hint)))
        }
        Some(standing) if standing.released_rows + standing.written_off_rows > 0 && !standing.needs_person => None,
        Some(standing) if standing.refused_groups == 0 && standing.released_rows >= standing.refused_rows.max(1) => {
            Some(Step::elsewhere(
                "A later file included the refused rows, so the partner may have them by now. Ask them, and resend \
                 by key only the rows that are still missing. Then give this job up.",
            ))
        }
        Some(_) | None => Some(Step::elsewhere(
            "Correct the refused rows, and send only those in a new job. If the query sends each row only once, first \
             mark them for resending by key. Then give this job up.",
        ).with_hint(reasons)),
    }
}

/// The job of the key whose file the partner has accepted in part.
pub(crate) fn job_in(family: &Family) -> Option<&Job> {
    family.jobs().iter().find(|job| family.answer(job).is_some_and(|answer| answer.kind == AnswerKind::PartlyAccepted))
}

/// The refusal of a replacement, or of a decision that the file was not delivered.
pub(crate) fn refusal(job: &Job, family: &Family) -> OperationError {
    let standing = family.standing(job);
    let counts = standing.as_ref().map_or_default(|standing| format!(" ({})", standing.summary));
    let accepted = standing.as_ref().map_or("has accepted", has_accepted);
    let message = Message::new(format!(
        "The partner has this file, and {accepted} a part of it{counts}. Sending it again would repeat those rows, so \
         nothing was changed. "
    ));
    let message = match remedy(job, standing.as_ref()).filter(|_| job.status == Status::Completed) {
        Some(Step { action: Some(action), .. }) => {
            message.text("Correct the data of the refused rows, then retry them: ").action(action)
        }
        Some(step) => message.text(step.instruction).text(step.hint.map_or_default(|hint| format!(" {hint}"))),
        None => message.text("See the status of the other rows: ").action(Action::Explain(job.into())),
    };
    OperationError::conflict("PartlyAccepted", message)
}
