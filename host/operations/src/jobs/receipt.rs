//! The receipt of a delivery.

use waybill_store::Pool;

use super::read::record;
use crate::actions::action::{Action, JobRef};
use crate::actions::message::Message;
use crate::error::OperationError;
use crate::explain::{DeliveryReceipt, Story};

/// The receipt of the job that delivered this job's key, which may be a replacement.
pub async fn receipt(pool: &Pool, job: JobRef) -> Result<DeliveryReceipt, OperationError> {
    let mut found = record(pool, job).await?;
    found.refuse_run()?;
    let deciding = found.delivery().job;
    if deciding != job.id {
        found = record(pool, JobRef { id: deciding, ..job }).await?;
    }
    DeliveryReceipt::of(&found).ok_or_else(|| {
        let text =
            format!("There is no receipt, because no delivery is recorded. {}", Story::without_advice(&found).headline);
        OperationError::conflict("NoReceipt", Message::new(text).see(Action::Explain(job)))
    })
}
