//! Checks whether a host's journal shows that unblocking the jobs in recovery mode would send something twice.

use std::collections::HashSet;

use waybill_store::recover::journaled_arrivals;
use waybill_store::{HeldJob, Pool};

use crate::error::OperationError;

/// `unsent` are the jobs that would be unblocked as never published. With `denies_any_loss`, the person claims that no
/// publish was lost at all.
pub async fn objection_to_unblocking(
    pool: &Pool,
    unsent: &[&HeldJob],
    denies_any_loss: bool,
) -> Result<Option<String>, OperationError> {
    let keys: HashSet<_> = unsent.iter().map(|held| (held.tenant, &held.delivery_key)).collect();
    let arrivals = journaled_arrivals(pool).await?;
    let arrived = arrivals.iter().find(|one| denies_any_loss || keys.contains(&(one.tenant, &one.key)));
    Ok(arrived.map(|one| {
        format!(
            "a host's journal shows that {} was delivered after the backup. Restore that delivery with `waybill \
             database recover`.",
            one.file
        )
    }))
}
