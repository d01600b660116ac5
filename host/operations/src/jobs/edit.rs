//! Changes a job that is still queued, if it is still the version that the editor read.

use time::OffsetDateTime;
use uuid::Uuid;
use waybill_rules::ids::{DestinationId, TenantId};
use waybill_rules::job::model::Job;
use waybill_rules::job::status::Status;
use waybill_rules::policy::FileTerms;
use waybill_rules::schedule::PERIOD;
use waybill_store::{self as store, Edit, Pool, TermsEdit, Write};

use super::read::{find, not_found};
use crate::actions::action::{Action, JobRef};
use crate::actions::message::Message;
use crate::destinations;
use crate::error::OperationError;
use crate::jobs::job_parameters::require_parameters;
use crate::text::words;

/// A field that is absent keeps its value.
#[derive(Debug)]
pub struct EditRequest {
    /// The version that the editor read.
    pub version: i32,
    /// A name or an id.
    pub destination: Option<String>,
    pub scope: Option<serde_json::Value>,
    pub start: Option<StartTime>,
    pub by: String,
}

#[derive(Debug, Clone, Copy)]
pub enum StartTime {
    Immediately,
    NotBefore(OffsetDateTime),
}

/// Returns the terms that apply now, and their version.
pub async fn edit(pool: &Pool, target: JobRef, request: EditRequest) -> Result<(TermsEdit, i32), OperationError> {
    let (tenant, job) = (target.tenant, find(pool, target).await?);
    let no_such = |typed: &str| {
        OperationError::conflict(
            "NoSuchDestination",
            destinations::missing(tenant, typed).text(". Nothing was changed."),
        )
    };
    let destination = match &request.destination {
        None => job.destination,
        Some(typed) => destinations::resolve(pool, tenant, typed).await?.ok_or_else(|| no_such(typed))?,
    };
    let terms = TermsEdit {
        tenant,
        job: job.id,
        expected_version: request.version,
        destination,
        scope: request.scope.unwrap_or_else(|| job.scope.clone()),
        not_before: match request.start {
            None => job.not_before,
            Some(StartTime::Immediately) => None,
            Some(StartTime::NotBefore(time)) => Some(time),
        },
        edited_by: request.by,
    };
    // What is not specified is carried over, and only from the version that the editor read.
    if job.version != request.version || job.status != Status::Queued {
        return Err(not_changed(&job, &terms, job.status, job.version));
    }
    let conditions = store::job_conditions(pool, job.id).await?;
    if conditions.cannot_be_built() || conditions.pieces.is_some() {
        let text =
            "The job cannot be changed, because its files are already built. If they must not be sent, cancel it: ";
        return Err(OperationError::conflict("NotChanged", Message::new(text).action(Action::Cancel(target))));
    }
    if let (Some(StartTime::NotBefore(start)), Some(latest)) = (request.start, conditions.not_after)
        && start >= latest
    {
        let text = format!(
            "The job must be sent by {} (its `not_after`), so it would expire before that start time; nothing was \
             changed. Choose an earlier time, or cancel the job and create another.",
            words::at(latest)
        );
        return Err(OperationError::conflict("NotChanged", Message::new(text)));
    }
    if (destination != job.destination || PERIOD.iter().any(|bound| terms.scope.get(bound) != job.scope.get(bound)))
        && store::scheduled_jobs::is_scheduled(pool, job.id).await?
    {
        let text = "The destination, period_start and period_end of a scheduled job cannot be edited, because its period \
             would never be exported; nothing was changed. To send another period, create another job.";
        return Err(OperationError::conflict("NotChanged", Message::new(text)));
    }
    if destination != job.destination
        && job.replaces.is_none()
        && let Some(pattern) = destinations::accepted_keys(pool, TenantId(tenant), DestinationId(destination)).await?
        && !pattern.accepts(&job.delivery_key)
    {
        let text = format!(
            "That destination accepts only delivery keys that match `{pattern}`, and {:?} does not; nothing was changed. A job's key never changes: to deliver there, create a job with another key, and cancel this one.",
            job.delivery_key
        );
        return Err(OperationError::conflict("KeyForbidden", Message::new(text)));
    }
    if destination != job.destination && job.replaces.is_none() {
        require_fitting_file(pool, &job, destination).await?;
    }
    if (destination != job.destination || terms.scope != job.scope)
        && let Some(needs) = store::naming_terms(pool, tenant, &destination.to_string()).await?
        && let Err(missing) = require_parameters(&terms.scope, &needs.required_parameters, &needs.typed_parameters)
        && store::job_conditions(pool, job.id).await?.upload.is_none()
    {
        return Err(missing);
    }
    match store::edit_terms(pool, terms.clone()).await {
        Ok(Edit::Answered(Write::Written(version))) => Ok((terms, version)),
        Ok(Edit::Answered(Write::Refused(found))) => {
            super::held::require_not_in_recovery_mode(pool, &job).await?;
            Err(not_changed(&job, &terms, found.status, found.version))
        }
        Ok(Edit::Answered(Write::Absent)) => Err(not_found(target)),
        Ok(Edit::NoSuchDestination) => Err(no_such(&destination.to_string())),
        Err(error) => Err(OperationError::of_write(error, Action::Show(target))),
    }
}

/// Refuses to move a job to a destination that would reject its file, which would use up its key. Policy checks the file
/// again before the claim.
async fn require_fitting_file(pool: &Pool, job: &Job, destination: Uuid) -> Result<(), OperationError> {
    // The edit itself refuses a destination that does not exist.
    let Some(terms) = store::naming_terms(pool, job.tenant, &destination.to_string()).await? else { return Ok(()) };
    let files = FileTerms { takes_files: terms.takes_files, most_bytes: terms.output_mib.unsigned_abs() << 20 };
    let why = match store::job_conditions(pool, job.id).await?.upload {
        Some(upload) => files.refusal(upload.bytes).map(|rejection| rejection.sentence),
        None => {
            terms.needs_file.then(|| "That destination accepts only uploaded files, and this job has none.".to_owned())
        }
    };
    why.map_or(Ok(()), |why| {
        let text = format!("{why} Nothing was changed. Choose another destination, or cancel the job.");
        Err(OperationError::conflict("FilesRefused", Message::new(text)))
    })
}

/// Why nothing was changed, and what to do.
fn not_changed(job: &Job, terms: &TermsEdit, status: Status, version: i32) -> OperationError {
    let (target, read) = (JobRef::from(job), terms.expected_version);
    let (text, action) = match status {
        Status::Queued if version != read => (
            format!(
                "Your edit is based on version {read} of the job, but the current version is {version}. Nothing was \
                 changed. Review the job, then edit it again: "
            ),
            Action::Show(target),
        ),
        Status::Queued if terms.destination != job.destination && job.replaces.is_some() => (
            format!(
                "A replacement must go to its original's destination, {}; nothing was changed. See: ",
                job.destination
            ),
            Action::Show(target),
        ),
        Status::Queued => {
            ("The job changed in the meantime; nothing was changed. See: ".to_owned(), Action::Show(target))
        }
        Status::Running => (
            format!(
                "A worker has already started on version {version}; nothing was changed. If it must not be \
                 delivered, ask it to stop: "
            ),
            Action::Cancel(target),
        ),
        Status::Delivering => (
            format!(
                "Version {version} is already being delivered and cannot be stopped any more; nothing was changed. Follow it: "
            ),
            Action::Watch(target),
        ),
        Status::Canceled
        | Status::Rejected
        | Status::Stopped
        | Status::Failed
        | Status::Completed
        | Status::OutcomeUnknown => (
            format!("The job has already ended as {status}; nothing was changed. See what you can do: "),
            Action::Explain(target),
        ),
    };
    OperationError::conflict("NotChanged", Message::new(text).action(action))
}
