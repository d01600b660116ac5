//! Builds a file again that was not approved. A canceled job cannot be replaced, so this takes a new job.

use waybill_rules::job::model::Job;
use waybill_store::rows::decisions::{self, RowsDecision};
use waybill_store::{self as store, Pool};

use crate::action::{Action, JobRef};
use crate::error::OperationError;
use crate::message::Message;
use crate::{jobs, words};

/// The new job's key. It follows from the old job, so that a second retry creates nothing.
pub async fn key_for_approval(pool: &Pool, job: &Job) -> Result<String, OperationError> {
    let (destination, mut key) = (job.destination.to_string(), format!("{}-retry", job.delivery_key));
    let is_refused = match jobs::check_key(pool, job.tenant, &destination, &key).await {
        Err(OperationError::Refused(_)) => true,
        checked => checked.map(|()| false)?,
    };
    // Many formats, such as SEPA's, take no reference that is much longer than a generated key.
    if is_refused || key.len() > uuid::fmt::Simple::LENGTH {
        key = job.id.simple().to_string().chars().rev().collect();
    }
    if let Err(OperationError::Refused(_)) = jobs::check_key(pool, job.tenant, &destination, &key).await {
        let text = "This partner's delivery keys must match a pattern, so no job was created. Give up this job with its \
             rows owed, and create a job with a new key.";
        return Err(OperationError::conflict("NotReplaceable", Message::new(text)));
    }
    let Some(earlier) = store::jobs_named(pool, job.tenant, None, None, &key).await?.pop() else { return Ok(key) };
    let text = format!("The delivery was already retried as {}, so nothing was created.", words::bounded(&key, 200));
    let message = Message::new(text).see(Action::Explain(JobRef { tenant: job.tenant, id: earlier.id }));
    Err(OperationError::conflict("SlotTaken", message))
}

/// Ends the hold of the file's rows, and creates the job.
pub async fn build_for_approval(
    pool: &Pool,
    job: &Job,
    by: &str,
    reason: &str,
) -> Result<store::RecordedCreation, OperationError> {
    let request = jobs::CreateRequest {
        destination: job.destination.to_string(),
        scope: job.scope.clone(),
        delivery_key: Some(key_for_approval(pool, job).await?),
        idempotency_key: None,
        not_before: None,
        priority: 0,
        by: by.to_owned(),
        from: store::CreationDetails::default(),
    };
    while decisions::decide_rows_of(pool, job.id, RowsDecision::Owed, false, by, reason).await? {}
    jobs::create(pool, job.tenant, request).await
}
