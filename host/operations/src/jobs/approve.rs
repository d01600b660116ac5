//! Approves what a job waits for: its kept file, its small export, or a changed query.

use waybill_rules::ids::JobId;
use waybill_rules::job::facts::Sha256;
use waybill_rules::policy::Conditions;
use waybill_store::kept_files::{self, Approval};
use waybill_store::{self as store, Pool};

use super::held::require_not_in_recovery_mode;
use super::read::find;
use crate::actions::action::{Action, Input, JobRef};
use crate::actions::message::Message;
use crate::error::{OperationError, RefusalKind};

#[derive(Debug)]
pub struct ApprovalRequest {
    pub by: String,
    /// A token or a sign-in proves that name.
    pub is_identified: bool,
    pub token: Option<uuid::Uuid>,
    pub is_approver: bool,
    pub is_operator: bool,
    /// As it was typed.
    pub checksum: Option<String>,
}

/// Returns what follows from the approval, in sentences.
pub async fn approve(pool: &Pool, job: JobRef, request: &ApprovalRequest) -> Result<String, OperationError> {
    let found = find(pool, job).await?;
    require_not_in_recovery_mode(pool, &found).await?;
    let checksum = request.checksum.as_deref().map(checksum).transpose()?;
    let conditions = store::job_conditions(pool, job.id).await?;
    if conditions.file_to_approve().is_some() {
        return approve_kept_file(pool, job, &conditions, request, checksum).await;
    }
    if checksum.is_some() {
        // Whoever names a checksum approves those bytes, and must not approve a file that is still to be built.
        return Err(not_waiting(job, "The job has no stored file that needs approval."));
    }
    if store::scheduled_jobs::bound_queries(pool, job.id).await?.is_some_and(|bound| bound.awaits_approval) {
        if !request.is_operator {
            return Err(lacks_role(request, "Approving a changed query", "operator"));
        }
        if !store::scheduled_jobs::approve_queries(pool, &[job.id]).await?.is_empty() {
            return Ok("The file will be built with the current query.".to_owned());
        }
    }
    match store::export_sizes::approve(pool, job.id, &request.by).await? {
        Some(why) => Ok(format!("{why} The file will be built again, and sent unless it has become smaller.")),
        None if conditions.kept.is_none() && !found.status.is_terminal() && found.delivery_authorized_at.is_none() => {
            Err(not_waiting(
                job,
                "The job is not waiting for approval. If its file will need one, try again once it is built.",
            ))
        }
        None => Err(not_waiting(job, "The job is not waiting for approval.")),
    }
}

async fn approve_kept_file(
    pool: &Pool,
    job: JobRef,
    conditions: &Conditions,
    request: &ApprovalRequest,
    checksum: Option<Sha256>,
) -> Result<String, OperationError> {
    let written = kept_files::approve(
        pool,
        JobId(job.id),
        &request.by,
        request.is_identified && request.is_approver,
        checksum,
        request.token,
    );
    let set = conditions.set.as_ref();
    Err(match written.await.map_err(|error| OperationError::of_write(error, Action::Explain(job)))? {
        Approval::Approved => {
            let what = set.filter(|set| !set.is_member()).map_or("the file", |_| "the files of the set");
            let checksum = checksum.or(conditions.checksum_to_approve).map_or_default(String::from);
            return Ok(format!("Exactly {what} with the checksum {checksum} will be sent."));
        }
        Approval::NotWaiting => match set.filter(|set| set.is_member()).and_then(|set| set.files.last()) {
            Some(own) => not_waiting(JobRef { id: own.job, ..job }, "This file is approved together with its set."),
            None => not_waiting(job, "The job is not waiting for approval."),
        },
        Approval::NotIdentified if !request.is_approver => {
            lacks_role(request, "An approval by a second person", "approver")
        }
        Approval::NotIdentified => forbidden(
            "NotIdentified",
            "This file needs approval from a second person with a verified identity, which --as and sign-in links \
             do not provide. Sign in with your company's account or with your own token. An admin can create one \
             with `waybill token create NAME --role approver`. Use it in the console or with `waybill login`.",
        ),
        Approval::SamePerson => forbidden(
            "SamePerson",
            format!(
                "{} has created or edited a job of this delivery, under this or a similar name. Somebody else must approve it.",
                request.by
            ),
        ),
        Approval::TokenFromAuthor => forbidden(
            "TokenFromAuthor",
            "This destination requires an `independent_approver`, but your token was issued, directly or \
             indirectly, by someone who created or edited this job. Sign in with your company's account, or get a \
             token from an admin who does not create jobs.",
        ),
        Approval::ChecksumMissing => {
            let message = Message::new(
                "An approval applies to the file's exact content. Review the file, and give its checksum with ",
            );
            OperationError::conflict(
                "ChecksumMissing",
                message.input(Input::Checksum).text(".").see(Action::Explain(job)),
            )
        }
        Approval::OtherChecksum => {
            let text = "The checksum does not match the file that needs approval, so nothing was approved. Review the \
                 file again.";
            OperationError::conflict("OtherChecksum", Message::new(text).see(Action::Explain(job)))
        }
    })
}

fn checksum(typed: &str) -> Result<Sha256, OperationError> {
    let wrong = |_| OperationError::invalid("the checksum must be a full SHA-256 of 64 hexadecimal digits");
    Sha256::try_from(typed.trim().to_ascii_lowercase()).map_err(wrong)
}

fn not_waiting(job: JobRef, text: &str) -> OperationError {
    OperationError::conflict("NotWaiting", Message::new(text).see(Action::Explain(job)))
}

fn lacks_role(request: &ApprovalRequest, act: &str, role: &str) -> OperationError {
    forbidden("Forbidden", format!("{act} needs the role {role}, which {} does not have; ask an admin.", request.by))
}

fn forbidden(code: &'static str, text: impl Into<String>) -> OperationError {
    OperationError::refused(RefusalKind::Forbidden, code, Message::new(text))
}
