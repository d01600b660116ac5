//! Requests a cancellation, and reports its result for the job and for its whole delivery.
//!
//! Every recorded cancellation excludes the delivery key from automatic retries, even one that is refused as too late.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_rules::file_set::FileSet;
use waybill_rules::job::model::Job;
use waybill_rules::job::status::{CancellationOutcome, Status};
use waybill_store::{self as store, Cancellation, CancellationRequest, Pool, RecordedCancellation, audit};

use super::read::{find, not_found};
use crate::actions::action::{Action, Input, JobRef};
use crate::actions::message::Message;
use crate::error::OperationError;
use crate::explain::{self, DeliveryState, Family};
use crate::text::words;

/// A cancellation waits this long for the row's lock.
const LOCK_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Clone)]
pub struct CancelRequest {
    /// A request that is repeated with its id gets its first answer.
    pub id: Uuid,
    pub by: String,
    pub reason: Option<String>,
    /// Where the request came from, and its id in the log. Both are for the audit.
    pub origin: String,
    pub logged_as: String,
}

/// The job is canceled, or asked to stop.
#[derive(Debug)]
pub struct CancelAnswer {
    pub outcome: CancellationOutcome,
    pub sentence: String,
    pub delivery: CanceledDelivery,
}

/// What a cancellation means for the other jobs of the key. A refusal has the same fields.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct CanceledDelivery {
    /// The destination has automatic retries, and they will not replace this delivery.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub out_of_standing_orders: bool,
    /// Another job of the key has sent the file, may have sent it, or may still send it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_be_sent: bool,
    /// A replacement that is open or has delivered the file, or that was canceled with this job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replacement: Option<Uuid>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replacement_state: Option<String>,
}

/// Cancels the job. A request that comes too late is recorded too, and answered with a refusal.
pub async fn cancel(pool: &Pool, job: JobRef, request: &CancelRequest) -> Result<CancelAnswer, OperationError> {
    let job = job_of_set(pool, job).await?;
    let recorded = record(pool, job, request).await?;
    let outcome = recorded.outcome;
    let (mut delivery, mut remarks) = Box::pin(cancel_delivery(pool, job, request)).await?;
    let conditions = store::job_conditions(pool, job.id).await?;
    if let Some(set) = conditions.set {
        delivery.may_be_sent |= set.has_begun;
        remarks.insert(0, of_a_set(&set));
    }
    let own = if let Some(pieces) = conditions.pieces {
        delivery.may_be_sent |= pieces.has_begun;
        let effect = if matches!(recorded.found_status, Status::Queued | Status::Running | Status::Failed) {
            "Any pieces that were still waiting are canceled, and their rows go into the next run."
        } else {
            "The run had already ended."
        };
        let failed =
            if pieces.failed > 0 { " A failed piece keeps its rows until you retry it or give it up." } else { "" };
        format!("{effect}{failed} {}", pieces.progress())
    } else if outcome == CancellationOutcome::AlreadyEnded && delivery.out_of_standing_orders {
        format!("The job had already ended as {}.", recorded.found_status)
    } else {
        explain::cancellation(outcome, recorded.found_status)
    };
    let sentence = remarks.iter().fold(own, |text, remark| text + " " + remark);
    match outcome {
        CancellationOutcome::CanceledWhileQueued
        | CancellationOutcome::StopRequested
        | CancellationOutcome::StopAlreadyRequested
        | CancellationOutcome::AlreadyCanceled => Ok(CancelAnswer { outcome, sentence, delivery }),
        CancellationOutcome::AlreadyEnded | CancellationOutcome::TooLate => {
            let refusal = OperationError::conflict(outcome.as_str(), Message::new(sentence));
            let details: serde_json::Map<_, _> = serde_json::from_value(serde_json::to_value(delivery)?)?;
            let refusal = details.into_iter().fold(refusal, |refusal, (name, value)| refusal.with(&name, value));
            Err(refusal.with("request_id", request.id.to_string()))
        }
    }
}

/// A set is canceled as a whole, so a request about any of its jobs goes to the job of its last file.
async fn job_of_set(pool: &Pool, job: JobRef) -> Result<JobRef, OperationError> {
    let set = store::job_conditions(pool, find(pool, job).await?.id).await?.set;
    Ok(set.as_ref().and_then(|set| set.files.last()).map_or(job, |own| JobRef { id: own.job, ..job }))
}

fn of_a_set(set: &FileSet) -> String {
    if !set.has_begun {
        return format!("None of the {} files of its set will be sent.", set.files.len());
    }
    let rest = match set.missing().map(|file| (file.status, &file.kept.name)) {
        None => String::new(),
        Some((Status::Failed, name)) => {
            format!(" {name} has failed, so the set ends there, and the partner has only a part of it.")
        }
        Some(_) if set.missing().is_some_and(|file| file.kept.awaits_approval) => {
            " The others are not approved, so the set ends here, and the partner has only a part of it.".to_owned()
        }
        Some(_) if set.is_retired => " The partner is retired, so the queued files will not be sent.".to_owned(),
        Some(_) if set.has_ended() => " The others will not be sent.".to_owned(),
        Some(_) => {
            " The others follow, so that the partner gets a whole set. If one of them fails, the set ends there."
                .to_owned()
        }
    };
    set.progress() + &rest
}

/// Like [`cancel`], for one of many jobs in a request. Each such job needs its own entry in the audit.
pub async fn cancel_one_of_many(
    pool: &Pool,
    job: JobRef,
    request: &CancelRequest,
) -> Result<CancelAnswer, OperationError> {
    audited(pool, job, request, cancel(pool, job, request), |answer| answer.outcome).await
}

/// Stops the rest of the delivery after a cancellation was recorded. A replacement that an automatic retry has already
/// created is canceled too. One that a person created is that person's decision, and is only mentioned.
async fn cancel_delivery(
    pool: &Pool,
    job: JobRef,
    request: &CancelRequest,
) -> Result<(CanceledDelivery, Vec<String>), OperationError> {
    let job = find(pool, job).await?;
    let (mut answer, mut remarks) = (CanceledDelivery::default(), Vec::new());
    // An original that is canceled or asked to stop is the only job of its key, and is never replaced.
    if job.replaces.is_none() && (job.status == Status::Canceled || job.stop_request.is_some()) {
        return Ok((answer, remarks));
    }
    let mut family = Family::read(pool, &job).await?;
    let by_order = family
        .created_by_automatic_retry()
        .filter(|other| other.id != job.id && can_be_stopped(other))
        .map(JobRef::from);
    if let Some(replacement) = by_order {
        let request = CancelRequest { id: Uuid::new_v4(), ..request.clone() };
        audited(pool, replacement, &request, record(pool, replacement, &request), |recorded| recorded.outcome).await?;
        family = Family::read(pool, &job).await?;
    }
    let (state, deciding) = (family.facts().recorded_state(), family.facts().deciding_job(job.id));
    answer.out_of_standing_orders = state != DeliveryState::Delivered
        && (by_order.is_some() || store::automatic_retry(pool, job.destination).await?.is_some());
    if answer.out_of_standing_orders {
        remarks.push("The cancellation is recorded, so this delivery will not be retried automatically.".to_owned());
    }
    let named = if deciding == job.id || state.has_ended_undelivered() {
        by_order.map(|replacement| replacement.id)
    } else {
        Some(deciding)
    };
    if let Some(other) = family.jobs().iter().find(|other| Some(other.id) == named) {
        remarks.push(of_another_job(other));
        answer.may_be_sent = !state.has_ended_undelivered() && other.stop_request.is_none();
        if other.replaces.is_some() {
            answer.replacement = Some(other.id);
            answer.replacement_state = Some(words::state(other.status, other.failure_reason));
        }
    }
    Ok((answer, remarks))
}

fn can_be_stopped(job: &Job) -> bool {
    matches!(job.status, Status::Queued | Status::Running) && job.stop_request.is_none()
}

fn of_another_job(other: &Job) -> String {
    let says = match other.status {
        Status::Canceled => "is canceled too".to_owned(),
        Status::Running | Status::Stopped if other.stop_request.is_some() => {
            "was asked to stop, and will not be delivered".to_owned()
        }
        Status::Queued | Status::Running => {
            format!("is {} and will still be sent, unless you cancel that job too", other.status)
        }
        Status::Delivering => "is being delivered, and can no longer be stopped".to_owned(),
        Status::OutcomeUnknown => "may have delivered the file".to_owned(),
        Status::Completed => "has already delivered the file".to_owned(),
        Status::Failed | Status::Rejected | Status::Stopped => {
            format!("has ended as {}", words::state(other.status, other.failure_reason))
        }
    };
    format!("The {} job {} {says}.", if other.replaces.is_some() { "replacement" } else { "original" }, other.id)
}

/// Records the request for this one job, or refuses if nothing was recorded.
async fn record(pool: &Pool, job: JobRef, request: &CancelRequest) -> Result<RecordedCancellation, OperationError> {
    let id = request.id;
    let request = CancellationRequest {
        tenant: job.tenant,
        job: job.id,
        id,
        requested_by: request.by.clone(),
        reason: request.reason.clone(),
        lock_timeout: LOCK_TIMEOUT,
    };
    let refusal = match store::request_cancellation(pool, request).await? {
        Cancellation::Recorded(recorded) => return Ok(recorded),
        Cancellation::NotFound => return Err(not_found(job)),
        Cancellation::RequestIdReused => {
            let text = "This request id was already used for another job or by someone else; nothing was recorded. Use a new one.";
            OperationError::conflict("RequestIdReused", Message::new(text))
        }
        Cancellation::HistoryUnknown => {
            let text = "The job was not canceled: the database was restored or failed over, so it is not known whether \
                 the file was sent. First ask the partner whether they have it. To cancel the job after that, \
                 disable its destination so that nothing is sent, and accept the data loss: ";
            OperationError::conflict("HistoryUnknown", Message::new(text).action(Action::AcceptLoss))
        }
        Cancellation::Busy => {
            let text = "The job was busy, so it is not known whether it can still be stopped, nor whether this request was recorded. Repeat with ";
            OperationError::try_again("Busy", Message::new(text).input(Input::RequestId).text(format!(" {id}.")))
        }
    };
    Err(refusal.with("request_id", id.to_string()))
}

/// Does `work` between the two writes of an entry in the audit, as the gateway does for the job that a request names.
async fn audited<T>(
    pool: &Pool,
    job: JobRef,
    request: &CancelRequest,
    work: impl Future<Output = Result<T, OperationError>>,
    outcome: fn(&T) -> CancellationOutcome,
) -> Result<T, OperationError> {
    let entry = audit::NewEntry {
        tenant: Some(job.tenant),
        actor: request.by.clone(),
        action: "job.cancel",
        target: job.id.to_string(),
        reason: request.reason.clone(),
        origin: request.origin.clone(),
        request_id: request.logged_as.clone(),
    };
    let begun = audit::record(pool, &entry, None).await?;
    let result = Box::pin(work).await;
    let outcome = match &result {
        Ok(answer) => outcome(answer).as_str(),
        Err(OperationError::Refused(refusal)) => &refusal.code,
        Err(_) => "NotKnown",
    };
    if let Err(error) = audit::finish(pool, begun, outcome).await {
        tracing::warn!(job = %job.id, outcome, %error, "the outcome of this cancellation could not be written to the audit log");
    }
    result
}
