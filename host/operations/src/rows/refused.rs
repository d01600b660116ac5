//! Marks exactly the rows that the partner has refused to be sent again ("releases" them).

use uuid::Uuid;
use waybill_rules::answers::AnswerResult;
use waybill_rules::ids::{JobId, TenantId};
use waybill_store::Pool;
use waybill_store::answers::decisions::{self, RefusedRows, ReleaseOutcome};

use crate::action::{Action, Input, JobRef};
use crate::error::OperationError;
use crate::explain::copies::unrefused_copy;
use crate::explain::{AnswerKind, Family};
use crate::message::Message;
use crate::standing::{AFTER_A_LOSS, Standings, advice_on_differences, has_accepted};
use crate::words::counted;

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
        ReleaseOutcome::ReadDifferently => {
            Some("An answer was read differently after the reader changed. Review and dismiss that answer first.")
        }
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

/// Refuses to send the rows of a refused file again while the partner may have accepted another copy of it.
pub(super) async fn require_no_other_copy(pool: &Pool, job: JobRef) -> Result<(), OperationError> {
    let job = crate::jobs::find(pool, job).await?;
    let conditions = waybill_store::job_conditions(pool, job.id).await?;
    let is_refused =
        Family::read(pool, &job).await?.answer(&job).is_some_and(|answer| answer.kind == AnswerKind::Refused);
    let Some(copy) = unrefused_copy(pool, &job, &conditions).await?.filter(|_| is_refused) else { return Ok(()) };
    let text = format!(
        "No rows were marked for resending. The same file went to the partner in the delivery “{copy}”, which they \
         have not \
         refused, so they could get its rows twice. If they confirm that they processed neither copy, add "
    );
    Err(OperationError::conflict("OtherCopy", Message::new(text).input(Input::Anyway).text(".")))
}

/// Refuses to send all rows of a file again if the partner has accepted a part of it. Where the answers count no
/// accepted row, a person who has asked the partner can insist.
pub(super) async fn require_nothing_accepted(
    pool: &Pool,
    job: JobRef,
    destination: Uuid,
    anyway: bool,
) -> Result<(), OperationError> {
    let standings = Standings::read(pool, &[job.id]).await?;
    if let Some(advice) = standings.of(job.id).as_ref().and_then(advice_on_differences) {
        return Err(OperationError::conflict(
            "ReadDifferently",
            Message::new(format!("No rows were marked for resending. {advice}")),
        ));
    }
    let Some(standing) =
        standings.of_file(job.id).filter(|standing| standing.result == Some(AnswerResult::PartlyAccepted))
    else {
        return Ok(());
    };
    let counts_none = standing.accepted_rows.unwrap_or_default() == 0;
    if counts_none && anyway {
        return Ok(());
    }
    if !standing.has_rows_to_release {
        let insist = if counts_none {
            " If the partner confirms that they processed nothing, add `--anyway` (in the API, `anyway`)."
        } else {
            ""
        };
        let text = format!(
            "No rows were marked for resending. The partner {} a part of this file, and would get those rows twice. \
             Specify the missing rows by key.{insist}",
            has_accepted(standing)
        );
        return Err(OperationError::conflict("PartlyAccepted", Message::new(text)));
    }
    let text = format!(
        "No rows were marked for resending. The partner {} a part of this file, and would get those rows twice. \
         Specify rows by key, or resend only the refused ones: ",
        has_accepted(standing)
    );
    let message = Message::new(text).action(Action::ReleaseRefusedRows { job, destination });
    Err(OperationError::conflict("PartlyAccepted", message))
}
