//! Removes kept files before they expire, at a person's request.

use waybill_store::Pool;
use waybill_store::kept_files::{self, Removal};

use crate::actions::action::{Action, JobRef};
use crate::actions::message::Message;
use crate::error::OperationError;
use crate::jobs::read::find;

/// Removes the kept files of the job's delivery, or of its whole set. Returns what follows from that, in sentences.
pub async fn remove(pool: &Pool, job: JobRef) -> Result<&'static str, OperationError> {
    find(pool, job).await?;
    let removal = kept_files::remove(pool, job.id).await;
    let (code, text) = match removal.map_err(|error| OperationError::of_write(error, Action::Show(job)))? {
        Removal::Removed => {
            return Ok(
                "This delivery's stored files can no longer be downloaded or resent. Their content is erased at \
                 the next cleanup. Their names and checksums remain in the history.",
            );
        }
        Removal::NotKept => ("NotKept", "This delivery has no stored files, so nothing was removed."),
        Removal::StillNeeded => (
            "StillNeeded",
            "Nothing was removed, because the file may still be needed: its delivery or a resend is in progress or \
             needs attention, or Waybill is still checking the partner's server for it. Wait, or first cancel, \
             settle or give up that delivery.",
        ),
        Removal::Held => {
            ("Held", "The database was restored or failed over. Files cannot be removed until recovery mode ends.")
        }
    };
    Err(OperationError::conflict(code, Message::new(text).see(Action::Explain(job))))
}
