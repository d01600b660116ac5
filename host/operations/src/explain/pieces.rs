//! What pieces add to an explanation.
//!
//! A run has no file, so its explanation is about its pieces. A piece is an ordinary job, except that its rows stay
//! reserved for it when it fails.

use waybill_rules::job::status::Status;
use waybill_rules::pieces::{Pieces, RunStep, piece_key};
use waybill_rules::policy::Conditions;
use waybill_rules::verbs::Obstacle;
use waybill_store::attention::problems::FileState;
use waybill_store::rows::of_job::FateOfRows;

use super::{Record, cause, rows};
use crate::actions::message::Message;
use crate::error::OperationError;
use crate::text::titles;
use crate::text::words::{counted, quoted};
use crate::verbs::wording;

/// The most characters of a key.
const NAME: usize = 200;

/// Refuses a request that needs a file, if the job is that of a run.
pub(crate) fn refuse_run(conditions: &Conditions) -> Result<(), OperationError> {
    conditions.pieces.as_ref().map_or(Ok(()), |pieces| Err(refusal_of_run(pieces)))
}

pub(crate) fn refusal_of_run(pieces: &Pieces) -> OperationError {
    let text = format!("{} {}", wording::obstacle(Obstacle::HasPieces), summary(pieces));
    wording::refused(Obstacle::HasPieces, Message::new(text))
}

fn summary(pieces: &Pieces) -> String {
    problems(pieces).iter().fold(pieces.progress(), |text, more| text + " " + more)
}

fn problems(pieces: &Pieces) -> Option<String> {
    let named: Vec<_> = pieces.problems.iter().map(|one| titles::piece(&one.delivery_key)).collect();
    (!named.is_empty()).then(|| format!("Look at these pieces first: {}.", named.join(", ")))
}

impl Record {
    pub(crate) fn refuse_run(&self) -> Result<(), OperationError> {
        refuse_run(&self.conditions)
    }

    /// True of a failed piece that has not been given up.
    pub(super) fn keeps_rows_of_piece(&self) -> bool {
        self.conditions.piece_of.is_some()
            && self.job.status == Status::Failed
            && self.rows.as_ref().is_some_and(|rows| rows.fate == FateOfRows::Pending)
    }

    pub(super) fn status_of_run(&self, pieces: &Pieces) -> String {
        // The wait was read later, and it decides whether a person is called.
        let progress = self
            .wait()
            .filter(|wait| wait.code == "pieces")
            .map_or_else(|| pieces.progress(), |wait| wait.sentence.clone());
        self.notes_of_run(pieces).iter().fold(progress, |text, note| text + " " + note)
    }

    fn notes_of_run(&self, pieces: &Pieces) -> Vec<String> {
        let job = &self.job;
        let is_incomplete = job.rejection.as_ref().is_some_and(|why| why["code"] == "pieces_incomplete");
        let own = match job.status {
            Status::Queued if pieces.next == Some(RunStep::Build) => {
                Some("The remaining rows will be rebuilt.".to_owned())
            }
            Status::Running => Some("It is building pieces.".to_owned()),
            Status::Rejected if is_incomplete => {
                Some("The run ended before all of its rows were delivered.".to_owned())
            }
            Status::Failed | Status::Rejected => {
                cause(job, self.family.events(job.id)).map(|why| format!("The rest could not be built. {why}"))
            }
            Status::Canceled | Status::Stopped => Some("The run was canceled.".to_owned()),
            Status::Queued | Status::Delivering | Status::Completed | Status::OutcomeUnknown => None,
        };
        let wait = self.wait().filter(|wait| wait.code != "pieces").map(|wait| wait.sentence.clone());
        let follow = (self.state_with_rows() == Some(FileState::RowsToFollow))
            .then(|| "The rows that are still owed go into the next run, if the query still returns them.".to_owned());
        [own, wait, problems(pieces), follow].into_iter().flatten().collect()
    }
}

pub(super) fn headline_and_notes(record: &Record, pieces: &Pieces) -> (String, Vec<String>) {
    let key = quoted(&record.job.delivery_key, NAME);
    let name = titles::name(&key, record.job.created_at, &record.zone, record.conditions.now);
    let mut notes = Vec::from_iter((pieces.delivered < pieces.total).then(|| pieces.progress()));
    notes.extend(record.notes_of_run(pieces));
    notes.extend(record.conditions.deadline_missed.then(|| "It missed its deadline.".to_owned()));
    notes.extend(record.rows.iter().flat_map(|rows| rows::owed_by_delivery(&rows.owed)));
    let (first, last) = (piece_key(&key, 1), piece_key(&key, pieces.last_number));
    let keys = (!titles::is_generated(&key)).then(|| format!(" The run's delivery keys range from {first} to {last}."));
    let rows = counted(pieces.delivered_rows, "row");
    notes.push(format!("The delivered pieces contain {rows}.{}", keys.unwrap_or_default()));
    (format!("The delivery “{name}” goes to {} in pieces: {}.", record.destination_name(), pieces.in_short()), notes)
}
