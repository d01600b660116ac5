//! Marks exactly the rows that the partner has refused to be sent again ("releases" them).

use uuid::Uuid;
use waybill_rules::ids::{JobId, TenantId};
use waybill_rules::verbs::Obstacle;
use waybill_store::Pool;
use waybill_store::answers::decisions::{self, RefusedRows, ReleaseOutcome};

use crate::actions::action::{Action, JobRef};
use crate::actions::message::Message;
use crate::answers::standing::{AFTER_A_LOSS, Standings};
use crate::error::OperationError;
use crate::text::words::counted;
use crate::verbs::wording;

/// Returns how many rows of the job's file or set are marked, which is at least one, and what was left out.
pub(super) async fn release(
    pool: &Pool,
    job: JobRef,
    only_own_file: bool,
    selected: Option<&[Uuid]>,
    decision: Option<(&str, &str)>,
) -> Result<(u64, Vec<String>), OperationError> {
    let (mut released, mut left_out) = (0, Vec::new());
    for file in Standings::read(pool, &[job.id])
        .await?
        .files(job.id)
        .into_iter()
        .filter(|file| !only_own_file || *file == job.id)
    {
        let done = decisions::release_refused_rows(pool, TenantId(job.tenant), JobId(file), selected, decision).await?;
        released += done.released;
        left_out.extend(not_released(&done));
    }
    if released > 0 {
        return Ok((released, left_out));
    }
    let why =
        if left_out.is_empty() { "No answer names a refused row of this job.".to_owned() } else { left_out.join(" ") };
    let message = Message::new(format!("No rows were marked for resending. {why}")).see(Action::Explain(job));
    Err(OperationError::conflict("NothingToRelease", message))
}

fn not_released(done: &RefusedRows) -> Vec<String> {
    let of_file = match done.outcome {
        ReleaseOutcome::WhollyRefused => Some(
            "The partner refused the whole file, not individual rows. To resend all its rows, specify only the job.",
        ),
        ReleaseOutcome::Disputed => {
            Some("The partner has both refused and accepted a file. Ask them what they have processed.")
        }
        ReleaseOutcome::ReadDifferently => Some(wording::obstacle(Obstacle::ReadDifferently)),
        ReleaseOutcome::NumberedDifferently => Some(
            "The setting row_numbers has changed since this file was built, so the partner's numbers may point to the wrong rows. Find the refused rows in the file, and resend them by their keys. Give this job up only if it then still needs attention.",
        ),
        ReleaseOutcome::PartlyLabeled => Some(
            "Only some rows of this file have labels, so the labels that the partner quotes may point to the wrong rows. Find the refused rows in the file, and resend them by their keys. Give this job up only if it then still needs attention. Fix the builder, so that it labels every row.",
        ),
        ReleaseOutcome::NotCompleted => Some("A file with refused rows is not recorded as delivered."),
        ReleaseOutcome::BeforeLoss => Some(AFTER_A_LOSS),
        ReleaseOutcome::SendsAll => Some(
            "The query has send = \"all\", so the next file contains every row that it returns, including accepted \
             ones.",
        ),
        ReleaseOutcome::Released | ReleaseOutcome::NothingToRelease => None,
    };
    let of_rows = [
        (done.released_before, "had already been marked for resending"),
        (done.disputed, "will not be resent, because the partner also accepted the same key; ask them which is right"),
        (done.not_on_record, "could not be found in the file by the key that the partner quotes"),
    ];
    let of_rows = of_rows.into_iter().filter(|(rows, _)| *rows > 0);
    let of_rows = of_rows.map(|(rows, what)| format!("{} {what}.", counted(rows, "refused row")));
    of_file.map(str::to_owned).into_iter().chain(of_rows).collect()
}
