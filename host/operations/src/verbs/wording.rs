//! Plans and their obstacles, in words.

use waybill_rules::verbs::{Effect, Obstacle, Plan, Rows, Step};

use crate::actions::action::{Action, Input};
use crate::actions::message::Message;
use crate::answers::standing::AFTER_A_LOSS;
use crate::error::{OperationError, RefusalKind};
use crate::explain::Story;
use crate::explain::file_set::REFUSED_MANIFEST;
use crate::text::row_words::money;
use crate::text::words::{bounded, counted, grouped, quoted};

const MOST_LINES: usize = 10;

/// For example `4 rows (total 40.00 EUR)`.
pub fn rows(rows: &Rows) -> String {
    counted(rows.count, "row") + &sums(rows)
}

/// It is empty, or begins with a blank.
pub fn sums(rows: &Rows) -> String {
    let Some(first) = rows.sums.first() else { return String::new() };
    let has_one_query = rows.sums.iter().all(|sum| sum.query == first.query);
    let terms = rows.sums.iter().map(|sum| {
        let query = if has_one_query { String::new() } else { format!(" of {}", sum.query) };
        money(&sum.amount, &bounded(&sum.currency, 20)) + &query
    });
    let priced: u64 = rows.sums.iter().map(|sum| sum.rows).sum();
    let share = if priced < rows.count { format!(" in {} of them", grouped(priced)) } else { String::new() };
    format!(" (total {}{share})", terms.collect::<Vec<_>>().join(" + "))
}

/// A line for each step, and then what follows from all of them.
pub fn lines(plan: &Plan) -> Vec<String> {
    let mut lines: Vec<_> = plan
        .steps
        .iter()
        // To a person, enabling a destination and resuming it are one step.
        .filter(|one| {
            one.effect != Effect::Resume
                || !plan.steps.iter().any(|other| other.effect == Effect::Enable && other.subject == one.subject)
        })
        .take(MOST_LINES)
        .map(|one| format!("{}: {}", quoted(&one.name, 200), step(plan, one)))
        .collect();
    if let more @ 1.. = plan.steps.len().saturating_sub(MOST_LINES) {
        lines.push(format!("Not shown: {}.", counted(more as u64, "more step")));
    }
    if plan.steps.iter().filter(|step| !step.rows.is_empty()).count() > 1 && !plan.has(Effect::ResetLedger) {
        let totals = [("to be sent", &plan.sent), ("written off", &plan.written_off), ("on hold", &plan.held)];
        lines.extend(
            totals.iter().filter(|(_, all)| !all.is_empty()).map(|(fate, all)| format!("Total {fate}: {}.", rows(all))),
        );
    }
    if !plan.once_accepted.is_empty() {
        let accepted = rows(&plan.once_accepted);
        lines
            .push(format!("The partner had accepted {accepted} earlier. Any that they processed would be duplicates."));
    }
    if plan.duplicates > 0 {
        lines.push(if plan.duplicates >= plan.sent.count {
            "The partner refused this as a duplicate, and may already have processed it. Ask them first.".to_owned()
        } else {
            format!(
                "The partner refused at least {} of these as a duplicate, and may already have processed it. Ask them first, or select only the other rows.",
                grouped(plan.duplicates)
            )
        });
    }
    if !plan.retried.is_empty() {
        lines.push(format!(
            "This includes {} that a later file would otherwise send, for example after a retry. If that file is already on its way, wait for its outcome before you settle them another way.",
            rows(&plan.retried)
        ));
    }
    lines.extend(still_owed(plan));
    if plan.earlier_copies > 0 {
        lines.push(format!("This file already has {}.", counted(plan.earlier_copies, "resend")));
    }
    let left_out = plan.left_out.iter().take(MOST_LINES);
    lines.extend(left_out.map(|one| format!("{} is skipped. {}", quoted(&one.name, 200), obstacle(one.why))));
    lines.extend(
        plan.has_more.then(|| {
            "The run has more pieces than one request can handle. Repeat the request for the rest.".to_owned()
        }),
    );
    lines
}

/// The warning about retried rows that a give-up does not cover.
pub fn still_owed(plan: &Plan) -> Option<String> {
    (!plan.still_owed.is_empty()).then(|| {
        format!(
            "An earlier retry or resend will still send {}. To prevent that, give up the whole delivery and write off its rows.",
            rows(&plan.still_owed)
        )
    })
}

fn step(plan: &Plan, step: &Step) -> String {
    let all = rows(&step.rows);
    let with = if step.rows.is_empty() { String::new() } else { format!(", with {all}") };
    let kind = match plan.returns {
        0 => "refused row",
        returns if returns >= plan.sent.count => "returned row",
        _ => "refused or returned row",
    };
    let refused = counted(step.rows.count, kind) + &sums(&step.rows);
    match step.effect {
        Effect::SendKeptFile => format!("The stored file is sent{with}."),
        Effect::BuildAgain | Effect::BuildForApproval => {
            let end = if step.effect == Effect::BuildAgain { "sent" } else { "waits for a new approval" };
            let known = if step.rows.is_empty() {
                String::new()
            } else {
                format!(" The last build had {all} that the partner is still missing.")
            };
            format!("The file is built again from current data, with every row that is due by then, and {end}.{known}")
        }
        Effect::SendRowsOfRefusedFile | Effect::SendRefusedRows => {
            format!(
                "The {refused} will go into the next file with current values. A row that the query no longer selects cannot be sent, and will need attention."
            )
        }
        Effect::SendCopy => {
            let name = plan.name_of_copy.as_ref().map_or_default(|name| format!(" as {}", quoted(name, 200)));
            format!("The partner gets another copy{name}{with}.")
        }
        Effect::SendRowsAgain => format!(
            "The file's {all} will go into the next file with today's values, which may differ from those that were \
             sent. A row that the query no longer selects cannot be sent, and will need attention. If the partner has \
             processed the first file, they get these rows twice."
        ),
        Effect::WriteOffRows => format!("Written off, and excluded from later files: {all}."),
        Effect::RecordDelivered => format!("This records the file as delivered{with}."),
        Effect::RecordNotDelivered => format!("This records the file as not delivered{with}."),
        Effect::GiveUp if step.rows.is_empty() => "The delivery is given up.".to_owned(),
        Effect::GiveUp => {
            format!("The delivery is given up, and its {all} will go into the next file if the query returns them.")
        }
        Effect::WriteOff => format!("The delivery is given up, with {all} written off."),
        Effect::Hold => format!("The delivery is given up, with {all} on hold."),
        Effect::CloseProblem => "The problem is closed, and nothing is sent.".to_owned(),
        Effect::LetOthersPass => {
            "Later jobs are unblocked. The partner may have this file, so it needs attention until you settle its \
             outcome."
                .to_owned()
        }
        Effect::Check => "The server and queries are checked again first.".to_owned(),
        Effect::Resume => "The destination is resumed.".to_owned(),
        Effect::Enable => "The destination is enabled.".to_owned(),
        Effect::KeepLedger => "The ledger is kept, so no row is sent again.".to_owned(),
        Effect::ResetLedger if step.rows.is_empty() => "The answer is no.".to_owned(),
        Effect::ResetLedger => {
            format!(
                "Answering no clears {all} already sent from the ledger. Any that the query still returns are sent \
                 again."
            )
        }
        Effect::ForgetWriteOffs => {
            format!("This also clears {all} marked as written off, skipped or on hold.")
        }
        Effect::ConfirmLedger => {
            "The ledger is confirmed as complete, so every row that is not in it will be sent. `waybill partner \
             preview NAME` shows those rows."
                .to_owned()
        }
        Effect::RecordLastRun => "The schedule catches up on the runs after the time that you gave.".to_owned(),
        Effect::ApproveQuery => "Queued jobs will use the changed query.".to_owned(),
        Effect::AllowOverlap => "The schedule catches up on its runs, so each row is sent twice.".to_owned(),
    }
}

pub const fn obstacle(why: Obstacle) -> &'static str {
    match why {
        Obstacle::Retired => {
            "The partner is retired, so no more files can be sent. Resume the partner, or resolve this with them \
             directly and give up the delivery."
        }
        Obstacle::OutcomeUnknown | Obstacle::UnknownAndBlocking => {
            "The partner may have this file. Settle its outcome first."
        }
        Obstacle::Delivered => "The file is recorded as delivered, and has no refused rows that need a decision.",
        Obstacle::UnderWay => "The delivery is still in progress.",
        Obstacle::NotReplaceable | Obstacle::Barred | Obstacle::NotFailed => "This job cannot be retried.",
        Obstacle::BeforeLoss | Obstacle::SetBeforeLoss => AFTER_A_LOSS,
        Obstacle::NameUsed => {
            "A new file with these rows would have the same name. If the partner refused the whole file, have them \
             remove it, settle it as not delivered, and give it up with its rows owed. Otherwise add {key} to the \
             file name and retry, if they accept a second file, or give them the rows another way and write them off."
        }
        Obstacle::RefusedSiblings => {
            "The partner also refused rows in other files of this set. Retry those files first, or give up the \
             whole set."
        }
        Obstacle::RowsUndecided => "Choose what happens to the rows.",
        Obstacle::AlreadyRecorded => "That outcome is already recorded.",
        Obstacle::OppositeRecorded => "The opposite outcome is recorded.",
        Obstacle::RecoveryMode => {
            "The job is blocked by recovery mode after a restore or failover, and its file may have been delivered."
        }
        Obstacle::OnlyRefusal => {
            "An approver can only refuse a file that needs approval, with its rows set to `held`. Anything else needs \
             the role operator."
        }
        Obstacle::HasPieces => "This job was split into pieces and has no file of its own. Specify one of the pieces.",
        Obstacle::RefusedManifest => REFUSED_MANIFEST,
        Obstacle::SetPurged => {
            "The set's history is purged, so Waybill cannot tell which of its files the partner has accepted. Ask \
             them, and send the rows of each discarded file with `waybill row resend --job`."
        }
        Obstacle::PartOfOpenSet => "This file is delivered, but its set is incomplete. Give up the set instead.",
        Obstacle::NothingOwed => {
            "The file is delivered, and none of the rows in it is owed. There is nothing to give up."
        }
        Obstacle::RefusalNotListed => {
            "The partner's refusal is not yet listed as this delivery's problem. Try again in a moment, or once the \
             rest of the set has arrived."
        }
        Obstacle::RowsWithdrawn => "Its rows were withdrawn, so there are none to write off.",
        Obstacle::RowsRefused => "Refused rows can only be written off, or sent again with a retry.",
        Obstacle::RowsUnknown => {
            "No file was built, so Waybill does not know which rows you mean. Record the rows that the partner \
             received another way with `waybill row skip --keys`, then give up the job with its other rows owed."
        }
        Obstacle::RowsInLaterFile => "These rows are now in a later file. To put them on hold, give up that file.",
        Obstacle::RowsRetried => "Some rows were retried, or wait for a later file for another reason.",
        Obstacle::Purged => "The job's history was purged, so its outcome is final.",
        Obstacle::PartlyAccepted => "The partner has accepted a part of this file, so it must not be sent again.",
        Obstacle::CannotBeRebuilt => {
            "Resends, pieces and the files of a set always use their original content, so they cannot be rebuilt."
        }
        Obstacle::NeedsDecision => "A person must consider the risk of this retry.",
        Obstacle::CannotOverwrite => {
            "The server cannot replace a file atomically, so Waybill cannot overwrite files there."
        }
        Obstacle::FileStillThere => "The partner must first remove the file that has this name.",
        Obstacle::SlotTaken => "This delivery already has a retry.",
        Obstacle::NoAttempt => "The job has never started, so there is no outcome to settle.",
        Obstacle::NotEnded => "The job has not ended yet. Its outcome will be recorded.",
        Obstacle::NothingSent => "The job ended before anything was sent, so there is no outcome to settle.",
        Obstacle::NeverAuthorized => {
            "This attempt was never authorized to deliver, so a file at the partner cannot be its own."
        }
        Obstacle::NeverPublished => {
            "This attempt was never authorized to publish, so a file at the partner cannot be from it."
        }
        Obstacle::AlreadyCorrected => {
            "This attempt's record was already corrected, which is possible only once. Settle anything further outside \
             Waybill."
        }
        Obstacle::OtherRetryCounts => {
            "Another retry of this delivery is active, has or may have delivered, or found the original file. Only one \
             can count as delivered."
        }
        Obstacle::ReadDifferently => {
            "An answer was read differently after the reader changed. Review and dismiss that answer first."
        }
        Obstacle::RowsRepeatAcceptedRows => {
            "The partner has accepted a part of this file, and would get those rows twice."
        }
        Obstacle::OtherCopy => {
            "The partner has not refused another copy of this file, so they could get its rows twice."
        }
        Obstacle::CopyOutdated => {
            "This file cannot be resent, because a newer version of one of its rows has been sent since. To send the \
             current versions of its rows, use `waybill row resend`."
        }
        Obstacle::CopyCounts => {
            "A resend of this file has arrived or may still arrive, and the partner has not refused it, so they would \
             get it twice. If they lack that copy too, settle the resend as not delivered, or cancel it."
        }
        Obstacle::CopyOpen => "An earlier resend of this file is not settled yet.",
        Obstacle::LossNotAccepted => {
            "The job is blocked by recovery mode. If the partner does not have its file, unblock it:"
        }
        Obstacle::CopyRepeatsAcceptedRows => {
            "The partner has already processed the first copy, and may process the accepted rows twice. Send only the \
             refused rows."
        }
        Obstacle::CopyRepeatsDecidedRows => {
            "Some rows of this refused file have been retried or written off since, and the copy would still contain \
             them. Retry the other rows instead."
        }
        Obstacle::NotDelivered => {
            "Only a file that is recorded as delivered can be sent again. Retry a file that did not arrive, and settle \
             an unknown outcome first."
        }
        Obstacle::NotKept => "The file is not stored, so it cannot be resent.",
        Obstacle::RowsNotResendable => {
            "Rows can be resent only if the query has a `row_key` that filters out sent rows, and only for a whole file \
             or set that the partner has not refused, and whose rows still count as sent by it."
        }
    }
}

/// The obstacle, and the input that overcomes it if there is one.
pub fn obstacle_with_remedy(why: Obstacle) -> Message {
    let message = Message::new(obstacle(why));
    match why {
        Obstacle::UnknownAndBlocking => (message.text(" To unblock later jobs without settling it, add "))
            .input(Input::Anyway)
            .text(". This file can then never be sent again."),
        Obstacle::RowsUndecided => message.text(" Set ").input(Input::Rows).text(" to owed, written-off or held."),
        Obstacle::OppositeRecorded => message
            .text(" Review the evidence, and add ")
            .input(Input::Anyway)
            .text(" if the recorded outcome is wrong."),
        Obstacle::RowsRetried => (message.text(" To write those off too, review the plan with "))
            .input(Input::DryRun)
            .text(", and pass its code to ")
            .input(Input::PlanCode)
            .text(". To have them sent, name the other rows with ")
            .input(Input::Keys)
            .text(", or repeat this after their delivery."),
        Obstacle::NotKept => message.text(" If each row is sent only once, add ").input(Input::BuildAnew).text(
            ", which sends the file's rows with today's values. Otherwise create a new job. To keep future files, set \
             `keep_files` under [destination.rules].",
        ),
        _ => message,
    }
}

/// A refusal with the code of this obstacle.
pub fn refused(why: Obstacle, message: Message) -> OperationError {
    let code = match why {
        Obstacle::Retired => "Retired",
        Obstacle::OnlyRefusal => return OperationError::refused(RefusalKind::Forbidden, "Forbidden", message),
        Obstacle::RefusalNotListed => return OperationError::try_again("Busy", message),
        Obstacle::OutcomeUnknown | Obstacle::UnknownAndBlocking => "OutcomeUnknown",
        Obstacle::Delivered | Obstacle::BeforeLoss | Obstacle::NothingOwed | Obstacle::PartOfOpenSet => {
            "AlreadyDelivered"
        }
        Obstacle::UnderWay
        | Obstacle::NotReplaceable
        | Obstacle::NameUsed
        | Obstacle::CannotBeRebuilt
        | Obstacle::Barred
        | Obstacle::NotFailed => "NotReplaceable",
        Obstacle::RefusedSiblings | Obstacle::RowsUndecided | Obstacle::RefusedManifest => "RowsOwed",
        Obstacle::AlreadyRecorded | Obstacle::OppositeRecorded => "AlreadySettled",
        Obstacle::RecoveryMode | Obstacle::LossNotAccepted => "HistoryUnknown",
        Obstacle::HasPieces => "HasPieces",
        Obstacle::SetPurged | Obstacle::RowsUnknown => "RowsUnknown",
        Obstacle::SetBeforeLoss => "BeforeLoss",
        Obstacle::RowsWithdrawn
        | Obstacle::RowsInLaterFile
        | Obstacle::CopyRepeatsDecidedRows
        | Obstacle::RowsNotResendable => "RowsMovedOn",
        Obstacle::RowsRefused => "RowsRefused",
        Obstacle::RowsRetried => "RowsRetried",
        Obstacle::Purged => "Purged",
        Obstacle::PartlyAccepted | Obstacle::CopyRepeatsAcceptedRows | Obstacle::RowsRepeatAcceptedRows => {
            "PartlyAccepted"
        }
        Obstacle::ReadDifferently => "ReadDifferently",
        Obstacle::OtherCopy | Obstacle::CopyCounts => "OtherCopy",
        Obstacle::NeedsDecision => "NeedsDecision",
        Obstacle::CannotOverwrite => "CannotOverwrite",
        Obstacle::FileStillThere => "FileStillThere",
        Obstacle::SlotTaken | Obstacle::OtherRetryCounts => "SlotTaken",
        Obstacle::NotEnded => "NotEnded",
        Obstacle::NothingSent => "NothingSent",
        Obstacle::NeverAuthorized => "NeverAuthorized",
        Obstacle::NeverPublished => "NeverPublished",
        Obstacle::AlreadyCorrected => "AlreadyCorrected",
        Obstacle::CopyOpen => "ResendOpen",
        Obstacle::CopyOutdated => "Outdated",
        Obstacle::NoAttempt => "NoAttempt",
        Obstacle::NotDelivered => "NotDelivered",
        Obstacle::NotKept => "NotKept",
    };
    OperationError::conflict(code, message)
}

/// Says why nothing was done, and then what has become of the job.
pub(super) fn refusal(why: Obstacle, story: &Story) -> OperationError {
    let is_whole = story.recommended.is_none()
        && story.next.iter().any(|step| matches!(step.action, Some(Action::Resend(_))))
        && story.answer.as_ref().is_none_or(|answer| !answer.kind.is_against())
        && story.standing.as_ref().is_none_or(|one| one.refused_rows == 0);
    let again = if why == Obstacle::Delivered && is_whole { " `waybill job resend` sends it once more." } else { "" };
    let message = Message::new("Nothing was changed. ").and(obstacle_with_remedy(why)).text(again);
    refused(why, message.with_explanation(story.in_short().trim_end())).with("job", story.job.clone())
}
