//! Creates a replacement: a job that delivers the same delivery key again, on a named person's decision.

use uuid::Uuid;
use waybill_rules::ids::{DestinationId, JobId, TenantId};
use waybill_rules::job::model::Job;
use waybill_rules::job::status::Status;
use waybill_rules::policy::Conditions;
use waybill_rules::refusal::old_dates;
use waybill_rules::verbs::RowsDecision;
use waybill_store::rows::decisions;
use waybill_store::{self as store, NewReplacement, OpenAttempt, Pool, ReplacementRefused, StoreError};

use super::read::{find, not_found};
use crate::action::{Action, Input, JobRef};
use crate::error::OperationError;
use crate::explain::Consequence;
use crate::message::Message;
use crate::server_check::cannot_overwrite;
use crate::{explain, words};

const HELD: &str = "The database was restored or failed over, so the new job is blocked by recovery mode. Unblock it only if the \
     partner does not have this delivery; see `waybill database show`.";

#[derive(Debug, Clone)]
#[expect(clippy::struct_excessive_bools, reason = "independent options")]
pub struct ReplaceRequest {
    pub by: String,
    pub reason: String,
    /// The person's statement that open attempts can no longer upload their file, and why.
    pub cannot_upload: Option<String>,
    /// Where the partner's agreement to an overwrite is recorded.
    pub overwrite_agreement: Option<String>,
    /// The partner has removed the file that was last seen under the final name.
    pub file_removed: bool,
    /// Refuse if there is any risk for a person to consider.
    pub only_if_unsent: bool,
    /// Refuse while the outcome of a job of the key is unknown.
    pub only_if_settled: bool,
    /// Build the file anew, although the first one is kept.
    pub build_anew: bool,
    /// Refuse as the request would, but create nothing.
    pub dry_run: bool,
}

#[derive(Debug)]
pub struct Replacement {
    pub id: Uuid,
    pub original: Uuid,
    pub delivery_key: String,
    pub open_attempts: Vec<OpenAttempt>,
    /// What the person's statements were taken to cover.
    pub notes: Vec<String>,
    /// What the replacement will do.
    pub sentence: String,
}

/// Replaces a job, or its original if it is a replacement itself.
pub async fn replace(pool: &Pool, job: JobRef, request: ReplaceRequest) -> Result<Replacement, OperationError> {
    let mut job = find(pool, job).await?;
    let mut conditions = store::job_conditions(pool, job.id).await?;
    if job.status != Status::Failed {
        explain::pieces::refuse_run(&conditions)?;
    }
    let mut notes = Vec::new();
    if let Some(id) = explain::file_set::member_in_the_way(&job, &conditions) {
        job = find(pool, JobRef { tenant: job.tenant, id }).await?;
        conditions = store::job_conditions(pool, id).await?;
    }
    super::read::require_history(pool, &job).await?;
    let family = explain::Family::read(pool, &job).await?;
    if let Some(answered) = explain::partly_accepted::job_in(&family) {
        return Err(explain::partly_accepted::refusal(answered, &family));
    }
    if request.only_if_settled
        && let Some(unknown) = family.jobs().iter().find(|one| one.status == Status::OutcomeUnknown)
    {
        let text = "The partner may have this file, so nothing was created. Ask them, and settle the outcome first.";
        return Err(OperationError::conflict(
            "OutcomeUnknown",
            Message::new(text).see(Action::Explain(unknown.into())),
        ));
    }
    require_a_file(&mut conditions, request.build_anew)?;
    notes.extend(conditions.set.as_ref().zip(conditions.kept.as_ref()).map(|(set, kept)| {
        format!("{} This replaces {}, and the rest of the set follows.", set.progress(), kept.name)
    }));
    notes.extend(
        explain::kept_file::source_of_replacement(&conditions).map(|source| Consequence::sentence(source).to_owned()),
    );
    notes.extend(conditions.resent_by.iter().map(|resend| {
        format!(
            "The file was resent as {}, which is {}. The partner may have that copy.",
            resend.delivery_key, resend.status
        )
    }));
    notes.extend(family.note_on_later_delivery(&conditions));
    let original = JobRef { tenant: job.tenant, id: job.replaces.unwrap_or(job.id) };
    // Giving up is no way to current dates while the partner may have the first file.
    if explain::kept_file::source_of_replacement(&conditions) == Some(Consequence::BuiltAnew)
        && family.arrivals().next().is_none()
    {
        let zone = explain::zone(pool, TenantId(job.tenant), job.destination).await?;
        notes.extend(old_dates(family.original(&job).created_at, &conditions, &zone));
    }
    let note = job
        .replaces
        .map(|original| format!("{} is itself a retry, so the original job is retried: {original}.", job.id));
    notes.splice(0..0, note.clone());
    if conditions.must_be_rebuilt() && !request.dry_run && !request.reason.trim().is_empty() {
        // The new file must be able to take the rows that the refusal has put on hold.
        while decisions::decide_rows_of(pool, job.id, RowsDecision::Owed, false, &request.by, &request.reason).await? {}
    }
    create(pool, &job, &family, original, request, notes).await.map_err(|mut error| {
        if let (OperationError::Refused(refusal), Some(note)) = (&mut error, note) {
            refusal.message = refusal.message.clone().text(format!("\n{note}"));
        }
        error.with("job", original.id.to_string())
    })
}

/// Refuses a replacement that would have nothing to send.
fn require_a_file(conditions: &mut Conditions, build_anew: bool) -> Result<(), OperationError> {
    if build_anew && conditions.cannot_be_built() {
        let text = "Resends, pieces and the files of a set always use their original content, so they cannot be rebuilt. \
             Nothing was created.";
        return Err(OperationError::conflict("NotReplaceable", Message::new(text)));
    }
    conditions.replacement_has_file &= !build_anew;
    let why = conditions.bars_replacement();
    let next = if conditions.set.is_some() {
        " A new job may send its files a second time, so first ask the partner which of them they have kept."
    } else {
        " Create a new job instead."
    };
    why.map_or(Ok(()), |why| Err(OperationError::conflict("NotReplaceable", Message::new(why).text(next))))
}

async fn create(
    pool: &Pool,
    job: &Job,
    family: &explain::Family,
    original: JobRef,
    request: ReplaceRequest,
    mut notes: Vec<String>,
) -> Result<Replacement, OperationError> {
    if request.only_if_unsent
        && let Some(risk) = family.risk_of_replacing(pool, job, None).await?
    {
        let message = Message::new(format!("{risk} Nothing was created."));
        return Err(OperationError::conflict("NeedsDecision", message.see(Action::Explain(job.into()))));
    }
    notes.extend(check_it_can_send(pool, job, family, &request).await?);
    notes.extend(family.adopted_file().filter(|file| file.overtaken).map(|_| explain::adoption::OVERTAKEN.to_owned()));
    if store::installation_in_recovery_mode(pool).await? {
        notes.push(HELD.to_owned());
    }
    notes.extend(store::delivery_outlook(pool, job.id).await?.newer.as_ref().map(explain::older_over_newer));
    let open_attempts = store::open_attempts(pool, TenantId(job.tenant), JobId(original.id)).await?;
    if request.cannot_upload.is_some() && !open_attempts.is_empty() {
        notes.push(format!("You confirm that these attempts can no longer upload:\n{}", listed(&open_attempts)));
    }
    let (id, delivery_key) = (Uuid::now_v7(), job.delivery_key.clone());
    let sentence =
        consequence(id, &delivery_key, request.overwrite_agreement.as_deref(), family.adopted_file().is_some());
    if request.dry_run {
        let first = family.original(job);
        let refused = if !family.accepts_retry(first) {
            ReplacementRefused::NotReplaceable { status: first.status, failure_reason: first.failure_reason }
        } else if family.holder(first.id).is_some() {
            ReplacementRefused::SlotTaken
        } else {
            if request.cannot_upload.is_none() && !open_attempts.is_empty() {
                notes.push(format!(
                    "You must confirm, with --cannot-upload, that these attempts can no longer upload:\n{}",
                    listed(&open_attempts)
                ));
            }
            return Ok(Replacement { id, original: original.id, delivery_key, open_attempts, notes, sentence });
        };
        return Err(refusal(pool, job, original, &refused).await?);
    }
    let new = NewReplacement {
        id,
        tenant: job.tenant,
        original: original.id,
        created_by: request.by,
        reason: request.reason,
        overwrite_agreement_ref: request.overwrite_agreement,
        cannot_upload: request.cannot_upload,
    };
    match store::create_replacement(pool, new, request.build_anew).await {
        Ok(Ok(())) => {
            let conditions = store::job_conditions(pool, id).await?;
            notes.extend(conditions.file_to_approve().map(waybill_rules::keeping::KeptFile::approval_sentence));
            Ok(Replacement { id, original: original.id, delivery_key, open_attempts, notes, sentence })
        }
        Ok(Err(refused)) => Err(refusal(pool, job, original, &refused).await?),
        Err(error) => Err(OperationError::of_write(error, Action::Explain(original))),
    }
}

/// Refuses a replacement that is known to send nothing, or notes what the person confirmed. What the store refuses
/// anyway is left to the store.
async fn check_it_can_send(
    pool: &Pool,
    job: &Job,
    family: &explain::Family,
    request: &ReplaceRequest,
) -> Result<Option<String>, OperationError> {
    let original = family.original(job);
    if !family.is_replaceable(original) || family.holder(original.id).is_some() {
        return Ok(None);
    }
    if request.overwrite_agreement.is_some()
        && let Some(checked) = cannot_overwrite(pool, TenantId(job.tenant), DestinationId(job.destination)).await?
    {
        let text = format!(
            "The server cannot replace a file atomically (checked {checked}), so Waybill cannot overwrite files \
             there. Nothing was created. Have the partner remove the file, then repeat this without "
        );
        let message = Message::new(text)
            .input(Input::OverwriteAgreement)
            .text(". If their server has changed: ")
            .action(Action::CheckServer { tenant: job.tenant, destination: job.destination });
        return Err(OperationError::conflict("CannotOverwrite", message));
    }
    let another = family
        .seen_file(original)
        .filter(|seen| seen.kind == explain::SeenKind::Another && family.adopted_file().is_none());
    if let Some(seen) = another.filter(|_| request.overwrite_agreement.is_none() && !request.file_removed) {
        let message = Message::new(format!(
            "{} Nothing was created. Have the partner remove it, and confirm that with ",
            seen.sentence()
        ))
        .input(Input::FileRemoved)
        .text("; or, if they have agreed to an overwrite, cite that agreement with ")
        .input(Input::OverwriteAgreement)
        .text(".");
        return Err(OperationError::conflict("FileStillThere", message));
    }
    let seen = family.seen_file(original).filter(|seen| seen.may_be_ours());
    // A file that was not shown to be the original's can be overwritten, if that is agreed.
    let seen = seen.filter(|seen| seen.kind == explain::SeenKind::Ours || request.overwrite_agreement.is_none());
    let Some(in_the_way) = seen.map(explain::in_the_way) else { return Ok(None) };
    if request.file_removed {
        return Ok(Some(format!("You confirm that the file has been removed. {in_the_way}")));
    }
    let message =
        Message::new(format!("{in_the_way} Nothing was created. Once they have removed it, confirm that with "))
            .input(Input::FileRemoved)
            .text("; or create a new job with its own key.");
    Err(OperationError::conflict("FileStillThere", message))
}

fn consequence(id: Uuid, key: &str, overwrite_agreement: Option<&str>, file_adopted: bool) -> String {
    let overwrites = match overwrite_agreement {
        Some(agreement) => {
            format!("It may overwrite a file under the final name, as agreed in {}", words::stopped(agreement))
        }
        None if file_adopted => {
            "It overwrites the adopted file, or a file that we have delivered there since.".to_owned()
        }
        None => "If a different file already has the name, the job leaves that file alone and ends as \
             Failed/FinalNameOccupied. If the contract reuses file names and that file is our previous delivery, \
             the job instead waits for the partner to collect it, or overwrites it if the contract allows that."
            .to_owned(),
    };
    format!(
        "job {id} retries the delivery “{key}”. It first checks the partner's server, where that is possible: if the \
         original's file is there, it \
         sends nothing and ends as Failed/OriginalDelivered. {overwrites}"
    )
}

async fn refusal(
    pool: &Pool,
    job: &Job,
    original: JobRef,
    refused: &ReplacementRefused,
) -> Result<OperationError, StoreError> {
    let said = Message::new(words::sentence(&refused.to_string()));
    Ok(match refused {
        ReplacementRefused::NotFound => not_found(original),
        ReplacementRefused::ReasonMissing => {
            OperationError::conflict("ReasonMissing", said.text(" Add it with ").input(Input::Reason).text("."))
        }
        ReplacementRefused::IsReplacement { original: id } => {
            let action =
                Action::Replace { job: JobRef { id: *id, ..original }, file_removed: false, is_unknown: false };
            OperationError::try_again("IsReplacement", said.text(" ").action(action))
        }
        ReplacementRefused::NotReplaceable { .. } => OperationError::conflict(
            "NotReplaceable",
            said.text(" Nothing was created. See what you can do: ").action(Action::Explain(original)),
        ),
        ReplacementRefused::SlotTaken => {
            let message = match explain::Family::read(pool, job).await?.holder(original.id) {
                None => said.text(" It has changed in the meantime; try again."),
                Some(holder) => {
                    let state = words::state(holder.status, holder.failure_reason);
                    said.text(format!(" It is {}, which is {state}.", holder.id)).see(Action::Explain(holder.into()))
                }
            };
            OperationError::conflict("SlotTaken", message)
        }
        ReplacementRefused::EarlierAttemptsOpen(open) => {
            let meaning = " WORDS, you confirm that none of these can still upload its file, and say why: its host is \
                 permanently shut down, its credentials were revoked, or the partner has closed its upload. If you \
                 are wrong, the partner may get the file twice.";
            let message = said.text(format!(" Nothing was created.\n{}\nWith ", listed(open)));
            OperationError::conflict("EarlierAttemptsOpen", message.input(Input::CannotUpload).text(meaning))
        }
        ReplacementRefused::Moved => OperationError::try_again("Moved", said),
    })
}

/// One line per attempt.
fn listed(open: &[OpenAttempt]) -> String {
    let lines: Vec<String> = open
        .iter()
        .map(|open| {
            let attempt = open.attempt.map_or_else(
                || format!("job {}, which has no attempt yet", open.job),
                |attempt| format!("attempt {attempt} of job {}", open.job),
            );
            let why = if open.publish_intended {
                "it was authorized to publish its file, and may still do so"
            } else {
                "it has not ended, or the database may have lost the record that it was authorized to publish"
            };
            format!("  {attempt} ({}): {why}", open.status)
        })
        .collect();
    lines.join("\n")
}
