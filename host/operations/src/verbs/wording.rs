//! Plans and their obstacles, in words.

use waybill_rules::verbs::{Effect, Obstacle, Plan, Rows, Step};

use crate::error::OperationError;
use crate::explain::Story;
use crate::message::Message;
use crate::row_words::money;
use crate::standing::AFTER_A_LOSS;
use crate::words::{bounded, counted, grouped};

const MOST_LINES: usize = 10;

/// For example `4 rows (40.00 EUR)`.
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
    format!(" ({}{share})", terms.collect::<Vec<_>>().join(" + "))
}

/// A line for each step, and then what follows from all of them.
pub fn lines(plan: &Plan) -> Vec<String> {
    let mut lines: Vec<_> =
        plan.steps.iter().take(MOST_LINES).map(|one| format!("{}: {}", bounded(&one.name, 200), step(one))).collect();
    if let more @ 1.. = plan.steps.len().saturating_sub(MOST_LINES) {
        lines.push(format!("The list leaves out {}.", counted(more as u64, "further step")));
    }
    if plan.steps.iter().filter(|step| !step.rows.is_empty()).count() > 1 && !plan.has(Effect::ResetLedger) {
        let totals = [("to be sent", &plan.sent), ("written off", &plan.written_off), ("on hold", &plan.held)];
        lines.extend(
            totals
                .iter()
                .filter(|(_, all)| !all.is_empty())
                .map(|(fate, all)| format!("In all, {fate}: {}.", rows(all))),
        );
    }
    if !plan.still_owed.is_empty() {
        let owed = rows(&plan.still_owed);
        lines.push(format!("An earlier retry will still send {owed}. To prevent that, give this up a second time."));
    }
    if plan.earlier_copies > 0 {
        lines.push(format!("This file already has {}.", counted(plan.earlier_copies, "resend")));
    }
    let left_out = plan.left_out.iter().take(MOST_LINES);
    lines.extend(left_out.map(|one| format!("{} is left out. {}", bounded(&one.name, 200), obstacle(one.why))));
    lines.extend(plan.has_more.then(|| "The run has further pieces. Repeat this for them.".to_owned()));
    lines
}

fn step(step: &Step) -> String {
    let all = rows(&step.rows);
    let with = if step.rows.is_empty() { String::new() } else { format!(", with {all}") };
    let refused = counted(step.rows.count, "refused row") + &sums(&step.rows);
    match step.effect {
        Effect::SendKeptFile => format!("The stored file is sent{with}."),
        Effect::BuildAgain | Effect::BuildForApproval => {
            let end = if step.effect == Effect::BuildAgain { "sent" } else { "waits for a new approval" };
            let known = if step.rows.is_empty() { String::new() } else { format!(" Its last build had {all} that the partner still lacks.") };
            format!(
                "The file is built again from today's data, and {end}.{known} It gets every row that is due by then."
            )
        }
        Effect::SendRowsOfRefusedFile | Effect::SendRefusedRows => {
            format!("The next file gets its {refused}, as the source has them then.")
        }
        Effect::SendCopy => format!("The partner gets another copy{with}."),
        Effect::RecordDelivered => format!("It counts as delivered{with}."),
        Effect::RecordNotDelivered => format!("It counts as not delivered{with}."),
        Effect::GiveUp if step.rows.is_empty() => "It is given up.".to_owned(),
        Effect::GiveUp => format!("It is given up, and the next file gets its {all}."),
        Effect::WriteOff => format!("It is given up, with a write-off of {all}."),
        Effect::Hold => format!("It is given up, with {all} on hold."),
        Effect::CloseProblem => "Its problem is closed, and nothing is sent.".to_owned(),
        Effect::LetOthersPass => {
            "Later jobs pass it. The partner may have its file, so it needs a person until you settle its outcome."
                .to_owned()
        }
        Effect::Check => "Its server and queries are checked again first.".to_owned(),
        Effect::Resume => "It is resumed.".to_owned(),
        Effect::Enable => "It is enabled.".to_owned(),
        Effect::KeepLedger => "It keeps its ledger, so no row is sent again.".to_owned(),
        Effect::ResetLedger if step.rows.is_empty() => "The answer is no.".to_owned(),
        Effect::ResetLedger => {
            format!("If the answer is no, the ledger forgets {all} that it has sent. Those that the query returns are sent again.")
        }
        Effect::ForgetWriteOffs => {
            format!("It also forgets {all} that people have written off, skipped or put on hold.")
        }
        Effect::ConfirmLedger => "Its ledger counts as complete, and every row that it lacks is sent. `waybill partner preview NAME` shows those rows.".to_owned(),
        Effect::RecordLastRun => "Its schedule makes up for the runs after that time.".to_owned(),
        Effect::ApproveQuery => "Its queued jobs use the changed query.".to_owned(),
    }
}

pub const fn obstacle(why: Obstacle) -> &'static str {
    match why {
        Obstacle::Retired => {
            "The partner is retired, so no file can follow. Settle this with them in another way and give it up, or resume the partner."
        }
        Obstacle::OutcomeUnknown => "The partner may have this file. Settle its outcome first.",
        Obstacle::UnknownAndBlocking => {
            "The partner may have this file. Settle its outcome first. To let later jobs pass meanwhile, add --anyway. This one can then never be sent again."
        }
        Obstacle::Delivered => "The file is recorded as delivered, and no refused row of it is left to decide about.",
        Obstacle::UnderWay => "The delivery is still under way.",
        Obstacle::NotReplaceable => "This job cannot be retried.",
        Obstacle::BeforeLoss => AFTER_A_LOSS,
        Obstacle::NameUsed => {
            "Another file with these rows would need the same name, which is used up. Tell the partner in another way, and write the rows off. If they accept a second file, add {key} to the name, and retry."
        }
        Obstacle::RefusedSiblings => {
            "The partner has also refused rows in other files of this set. Retry those files first, or give up the whole set. If it is incomplete, that decides about its unsent rows first, and about the refused ones once no other is owed."
        }
        Obstacle::RowsUndecided => "Say with --rows whether the rows of its pieces are owed, written-off or held.",
        Obstacle::AlreadyRecorded => "That is recorded already.",
        Obstacle::OppositeRecorded => "The opposite is recorded. Read why, and add --anyway if the record is wrong.",
    }
}

/// Says why nothing was done, and then what has become of the job.
pub fn refusal(why: Obstacle, story: &Story) -> OperationError {
    let code = match why {
        Obstacle::Retired => return crate::retirement::refusal(),
        Obstacle::OutcomeUnknown | Obstacle::UnknownAndBlocking => "OutcomeUnknown",
        Obstacle::Delivered | Obstacle::BeforeLoss => "AlreadyDelivered",
        Obstacle::UnderWay | Obstacle::NotReplaceable | Obstacle::NameUsed => "NotReplaceable",
        Obstacle::RefusedSiblings | Obstacle::RowsUndecided => "RowsOwed",
        Obstacle::AlreadyRecorded | Obstacle::OppositeRecorded => "AlreadySettled",
    };
    let is_whole = story.recommended.is_none()
        && story.answer.as_ref().is_none_or(|answer| !answer.kind.is_against())
        && story.standing.as_ref().is_none_or(|one| one.refused_rows == 0);
    let again = if why == Obstacle::Delivered && is_whole { " `waybill job resend` sends it once more." } else { "" };
    let text = format!("Nothing was changed. {}{again}\n\n{}", obstacle(why), story.in_short().trim_end());
    OperationError::conflict(code, Message::new(text)).with("job", story.job.clone())
}
