//! Describes what retiring a destination leaves unfinished, and why new jobs for it are refused.
//!
//! The rules are in `sql/settings/retirement.sql`.

use waybill_rules::ids::{DestinationId, TenantId};
use waybill_store::retirements::{self, StillOwed};

use crate::actions::message::Message;
use crate::actions::names::Names;
use crate::error::OperationError;
use crate::text::words::{at, counted};

/// A line for each kind of thing that is unfinished, with what to do about it.
pub fn in_words(owed: &StillOwed, tenant: TenantId, destination: DestinationId, names: &Names) -> String {
    let own = names.destination_of(tenant, destination);
    let at_it = format!("--destination {own}");
    let kinds = [
        (
            owed.open_jobs,
            "open job",
            format!("Queued jobs will not be sent. To give them up, see `waybill job list {at_it} --status queued`."),
        ),
        (
            owed.unknown_outcomes,
            "unknown outcome",
            format!("To settle them, see `waybill job list {at_it} --status unknown`."),
        ),
        (owed.problems, "problem", format!("See `waybill status {at_it}`.")),
        (
            owed.rows,
            "owed row",
            format!(
                "See `waybill row owed {own}`. Write off the rows that were in no file with `waybill partner balance \
                 {own} --write-off --reason WHY`, and give up the deliveries of the others with `--rows written-off`."
            ),
        ),
        (owed.open_periods, "open period", format!("See `waybill partner show {own}`.")),
    ];
    let mut lines: Vec<_> = (kinds.iter().filter(|(count, ..)| *count > 0))
        .map(|(count, noun, advice)| format!("Still owed: {}. {advice}", counted(*count, noun)))
        .collect();
    let summary = if lines.is_empty() {
        "No job, row or period is recorded as owed. Rows that are new since the last file or balance are not counted."
    } else {
        "Each of these needs attention until it is settled or given up. Nothing can be sent while the partner is \
         retired."
    };
    lines.push(summary.to_owned());
    lines.extend(owed.last_runs.iter().map(|run| match run.at {
        Some(last) => {
            format!("The schedule {} last ran at {}. No file covers the time since then.", run.schedule, at(last.0))
        }
        None => format!("The schedule {} has never run.", run.schedule),
    }));
    lines.extend(owed.answers_until.map(|until| {
        format!(
            "The partner may still answer {}, until {}. Keep the bundle until then, so that hosts can read those \
             answers.",
            counted(owed.awaited_answers, "file"),
            at(until.0)
        )
    }));
    lines.join("\n")
}

/// Turns the database's refusal of a job for a retired destination into one for people. Other errors stay as they are.
pub fn explain_refusal(error: OperationError) -> OperationError {
    match error {
        OperationError::Store(source) | OperationError::CreationUnknown { source, .. }
            if retirements::is_refusal(&source) =>
        {
            refusal()
        }
        other => other,
    }
}

pub(crate) fn refusal() -> OperationError {
    let text = "The destination is retired, and accepts no new jobs. To send to it again, first run `waybill partner \
         resume NAME --reason WHY`.";
    OperationError::conflict("Retired", Message::new(text))
}
