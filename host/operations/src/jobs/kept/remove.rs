//! A person gives up kept files before their time.

use waybill_store::Pool;
use waybill_store::kept_files::{self, Removal};

use crate::action::{Action, JobRef};
use crate::error::OperationError;
use crate::jobs::read::find;
use crate::message::Message;

/// Removes the kept files of the job's delivery, or of its whole set. Returns what follows from that, in sentences.
pub async fn remove(pool: &Pool, job: JobRef) -> Result<&'static str, OperationError> {
    find(pool, job).await?;
    let removal = kept_files::remove(pool, job.id).await;
    let (code, text) = match removal.map_err(|error| OperationError::of_write(error, Action::Show(job)))? {
        Removal::Removed => {
            return Ok(
                "Nobody can download or resend what was kept of this delivery any more. Its content is erased at the next \
                       sweep. Names and checksums stay on record.",
            );
        }
        Removal::NotKept => ("NotKept", "Nothing is kept of this delivery, so nothing was removed."),
        Removal::StillNeeded => (
            "StillNeeded",
            "Nothing was removed, because the file may still be needed: its delivery or a resend is under way or needs a \
             person, or the partner's server is still watched for it. Cancel, settle or dismiss that first, or wait.",
        ),
        Removal::Held => {
            ("Held", "The database was restored or failed over, and nothing is removed until the hold has ended.")
        }
    };
    Err(OperationError::conflict(code, Message::new(text).see(Action::Explain(job))))
}
