//! What a person is asked and told about the rows and files of a delivery that they give up.

use waybill_rules::job::status::Status;
use waybill_rules::verbs::{Closing, Delivery, Obstacle, Rows, RowsDecision};
use waybill_store::Pool;
use waybill_store::answers::summaries::Standing;
use waybill_store::order::ReleasedSerial;

use crate::actions::action::{Action, Input};
use crate::actions::message::Message;
use crate::error::OperationError;
use crate::explain::Record;
use crate::text::row_words;
use crate::text::words::{bounded, counted};
use crate::verbs::{self, wording};

/// The most files that a sentence names.
const MOST_NAMED: usize = 10;

/// Says why the delivery is not given up, with the figures and commands that the person needs next.
pub async fn refusal(pool: &Pool, why: Obstacle, found: &Record, facts: &Delivery) -> OperationError {
    let (job, text) = ((&found.job).into(), wording::obstacle(why));
    let message = match (why, &found.conditions.pieces) {
        (Obstacle::RowsUndecided, _) if facts.beneath.is_empty() || !facts.is_run => {
            question(found, facts).text(" Choose with ").input(Input::Rows).text(".")
        }
        (Obstacle::RowsRefused, _) => Message::new(format!("Nothing was changed. {text} ")).action(Action::Retry(job)),
        (Obstacle::RowsRetried, None) => {
            let rows = wording::rows(&facts.retried());
            Message::new(format!("Nothing was changed, because the write-off would include {rows}. "))
                .and(wording::obstacle_with_remedy(why))
        }
        (Obstacle::RowsWithdrawn, _) => {
            let withdrawn = found.rows.as_ref().and_then(|rows| row_words::withdrawn(rows.owed.withdrawn));
            Message::new(format!("Nothing was written off. {}", withdrawn.unwrap_or_default()))
                .see(Action::Explain(job))
        }
        _ => return verbs::refusal(pool, why, found).await,
    };
    wording::refused(why, message)
}

/// The sentences that say what a step has done, or would do in a dry run.
pub(super) fn result(
    found: &Record,
    facts: &Delivery,
    closing: &Closing,
    dry_run: bool,
    released: Option<ReleasedSerial>,
) -> String {
    let resends_rows = closing.decision == Some(RowsDecision::AllOwed);
    let has_rows = !(resends_rows && facts.unsent().is_empty());
    let mut rows = closing.decision.filter(|_| has_rows).map_or_default(|decision| effect(found, facts, decision));
    if closing.is_refusal {
        let first = if dry_run {
            "Nothing was changed. This would refuse the file."
        } else {
            "The file is refused, and will not be sent."
        };
        return format!("{first} The delivery needs attention until it is retried, or an operator gives it up.{rows}");
    }
    if closing.ends_delivery {
        rows += &delivered_part(facts, resends_rows);
    }
    if let Some(pieces) = found.conditions.pieces.as_ref().filter(|_| !facts.named.has_only_stuck_rows()) {
        rows = format!(" So far: {}. The rows of the other pieces are still owed.", pieces.in_short());
    }
    let first = match (found.job.status, closing.ends_delivery) {
        _ if dry_run => "Nothing was changed. This would give the delivery up.",
        (Status::Completed, _) => "The file remains recorded as delivered.",
        (_, true) => "The delivery is given up, and no more of its files will be sent.",
        (_, false) => "The set was already given up.",
    };
    let turn = released.map_or_default(|serial| format!(" Later jobs can continue.{}", serial_after(serial)));
    format!("{first}{turn}{rows}{}", unexplained(found.family.standing(&found.job).as_ref()))
}

/// Names these rows of the delivery, which are refused ones if it has no others.
fn subject(found: &Record, facts: &Delivery, rows: &Rows) -> String {
    if rows.is_empty() && !found.rows.as_ref().is_some_and(|rows| rows.owed.is_known) {
        return "the rows that are due".to_owned();
    }
    let are_refused = facts.unsent().is_empty() && !rows.is_empty();
    counted(rows.count, if are_refused { "refused row" } else { "row" }) + &wording::sums(rows)
}

/// True if the job has not read all rows of its period, so that the ledger cannot pass them on to a later file.
fn has_unread_period(found: &Record) -> bool {
    found.rows.as_ref().is_some_and(|rows| rows.depends_on_period && !rows.owed.is_known)
}

const UNREAD_PERIOD: &str = "The job has not read all rows of its period, so no later file or balance will find them. \
    If the partner needs them, use `waybill job retry`.";

pub(super) fn question(found: &Record, facts: &Delivery) -> Message {
    if has_unread_period(found) {
        return Message::new(format!("Nothing was changed. {UNREAD_PERIOD} To leave them unsent, use `written-off`."));
    }
    let (refused, unconfirmed) = (facts.refused(), &facts.named.rows.unconfirmed);
    let refused_rows = counted(refused.count, "refused row") + &wording::sums(&refused);
    let unnamed = unexplained(found.family.standing(&found.job).as_ref());
    if facts.is_about_refusals() {
        return Message::new(format!(
            "Nothing was changed. Is the partner still owed {refused_rows}? If so, retry the delivery. Otherwise use \
             `written-off` (for example, if they were paid by hand).{unnamed}"
        ));
    }
    let mut of_set = delivered_files(facts);
    if !of_set.is_empty() && !unconfirmed.is_empty() && facts.unsent().is_empty() {
        return Message::new(format!(
            "Nothing was changed.{of_set} Ask them whether they discard an incomplete set. If they do, use `all-owed`, \
             which sends the {} in that part again. Otherwise use `owed`, which sends none of them.",
            wording::rows(unconfirmed)
        ));
    }
    if !of_set.is_empty() && !unconfirmed.is_empty() {
        of_set += &format!(
            " None of these choices sends the {} in that part again. Ask the partner whether they discard an \
             incomplete set. If they do, use `all-owed`, which sends those rows too.",
            wording::rows(unconfirmed)
        );
    }
    if !facts.is_run && !refused.is_empty() {
        of_set += &format!(" Only `written-off` also covers its {refused_rows}.");
    }
    Message::new(format!(
        "Nothing was changed. Is the partner still owed {}? Use `owed` to send them in the next file, \
         `written-off` to leave them unsent (for example, if they were paid by hand), or `held` to put them on \
         hold{}.{of_set}{unnamed}",
        subject(found, facts, &facts.unsent()),
        if is_released_by_change(found) { " until their values change" } else { "" }
    ))
}

/// What giving up means for refusals that the partner has not named. It is empty, or begins with a blank.
pub fn unexplained(standing: Option<&Standing>) -> &'static str {
    if standing.is_some_and(|standing| standing.counts_disagree || standing.refused_groups > 0) {
        " The partner may be missing other rows that they did not name. Once the delivery is given up, those rows \
         are not sent again, you get no reminder, and the balance counts them as unconfirmed. Ask the partner, and \
         send the missing rows with `waybill row resend`."
    } else {
        ""
    }
}

/// With several queries, a corrected row stays on hold with the others.
fn is_released_by_change(found: &Record) -> bool {
    found.conditions.keyed.filtered_queries() < 2
}

fn effect(found: &Record, facts: &Delivery, decision: RowsDecision) -> String {
    let owed = found.rows.as_ref().map_or_default(|rows| rows.owed.clone());
    let covered = if decision == RowsDecision::WrittenOff { facts.at_stake() } else { facts.unsent() };
    let rows = subject(found, facts, &covered);
    let mut text = match decision {
        _ if covered.is_empty() && !facts.delivered_files.is_empty() => return String::new(),
        RowsDecision::Owed | RowsDecision::AllOwed | RowsDecision::Held if has_unread_period(found) => {
            return format!(" {UNREAD_PERIOD}");
        }
        RowsDecision::Owed | RowsDecision::AllOwed => {
            return match found.rows_that_may_return() {
                0 => format!(" Still owed, for the next file whose query returns them: {rows}."),
                absent => format!(
                    " Left for the next file whose query returns them: {rows}. The query no longer returns {}, for \
                     which you get no further reminder.",
                    counted(absent, "row")
                ),
            };
        }
        RowsDecision::WrittenOff => format!(" Written off, and excluded from later files: {rows}."),
        RowsDecision::Held => {
            let decision =
                if found.waits_for_a_person() { "the file is retried" } else { "you mark them as owed or written off" };
            let change = if is_released_by_change(found) { ", or their values change" } else { "" };
            format!(" On hold until {decision}{change}: {rows}.")
        }
    };
    if !facts.unsent().is_empty() && !facts.named.rows.carried.is_empty() {
        text += " Some are in a later file, which may already have been sent.";
    }
    let taken: u64 = found.rows.iter().flat_map(|rows| &rows.queries).map(|one| one.taken).sum();
    if found.job.status != Status::Completed && taken > covered.count && facts.delivered_files.is_empty() {
        text += " Its other rows are not affected, and may have arrived in later files.";
    }
    if owed.surplus > 0 {
        text += &format!(" Still owed, because they were not in its file: {}.", counted(owed.surplus, "row"));
    }
    text.extend(row_words::withdrawn(owed.withdrawn).map(|sentence| format!(" {sentence}")));
    if !owed.is_known {
        text += " The build was interrupted, so rows that it had not read still go into the next file.";
    }
    text
}

/// Names the files that the partner has of an incomplete set. It is empty, or begins with a blank.
fn delivered_files(facts: &Delivery) -> String {
    let files = &facts.delivered_files;
    let named: Vec<_> = files.iter().take(MOST_NAMED).map(|name| bounded(name, 200)).collect();
    match files.len() - named.len() {
        _ if files.is_empty() => String::new(),
        0 => format!(" Of this set, the partner has {}.", named.join(", ")),
        more => {
            format!(" Of this set, the partner has {} and {}.", named.join(", "), counted(more as u64, "more file"))
        }
    }
}

/// What becomes of the delivered part of an incomplete set. It is empty, or begins with a blank.
fn delivered_part(facts: &Delivery, resends_rows: bool) -> String {
    let (files, unconfirmed) = (delivered_files(facts), &facts.named.rows.unconfirmed);
    let rows = wording::rows(unconfirmed);
    if files.is_empty() {
        files
    } else if unconfirmed.is_empty() {
        format!("{files} Tell them that the rest will not come.")
    } else if resends_rows {
        format!(
            "{files} Owed again from that part: {rows}. Unless the partner discards that part, they get these rows twice."
        )
    } else {
        format!(
            "{files} Unconfirmed, and not sent again: {rows} in that part. If the partner discards an incomplete \
             set, give it up with `--rows all-owed`, which sends these rows too."
        )
    }
}

/// What unblocking later jobs means for this job's serial number. It is empty, or begins with a blank.
pub fn serial_after(serial: ReleasedSerial) -> String {
    match serial {
        ReleasedSerial::Unnumbered => String::new(),
        ReleasedSerial::FreeInPeriod(serial) => {
            format!(" Its serial number, {serial}, goes to the next job, unless the counter restarts first.")
        }
        ReleasedSerial::Free(serial) => format!(" The next job gets its number, {serial}."),
        ReleasedSerial::Spent(serial) => format!(
            " The number {serial} is not used again, because the partner may have a file with that number or a later one. Tell them that it may be missing."
        ),
    }
}
