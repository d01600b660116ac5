//! Refuses a release of held jobs if a host's journal shows that it would send something twice.

use std::collections::HashSet;

use waybill_store::recover::journaled_arrivals;
use waybill_store::{HeldJob, Pool};

use crate::error::OperationError;
use crate::message::Message;

/// `unsent` are the jobs that the release would treat as never published. With `denies_any_loss`, the person says that no
/// publish was lost at all.
pub async fn check_release(pool: &Pool, unsent: &[&HeldJob], denies_any_loss: bool) -> Result<(), OperationError> {
    let keys: HashSet<_> = unsent.iter().map(|held| (held.tenant, &held.delivery_key)).collect();
    let arrivals = journaled_arrivals(pool).await?;
    let Some(arrived) = arrivals.iter().find(|one| denies_any_loss || keys.contains(&(one.tenant, &one.key))) else {
        return Ok(());
    };
    let text = format!(
        "Nothing was recorded, because a host's journal shows that {} was delivered after the backup. Put it on record with `waybill database recover`.",
        arrived.file
    );
    Err(OperationError::conflict("DeliveryForgotten", Message::new(text)))
}
