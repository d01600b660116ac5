//! Which record a person means, and a person's word that the records are complete.

use uuid::Uuid;
use waybill_store::Pool;
use waybill_store::rows::decisions;
use waybill_store::rows::records::{self, Record};

use crate::error::OperationError;
use crate::message::Message;

/// The destination's records in force, or only that of one query. There is at least one.
pub(super) async fn records_in_force(
    pool: &Pool,
    tenant: Uuid,
    destination: Uuid,
    query: Option<&str>,
) -> Result<Vec<Record>, OperationError> {
    let mut all = records::of_tenant(pool, tenant, Some(destination)).await?;
    all.retain(|record| !record.is_retired);
    if all.is_empty() {
        let text = "No query of this destination has a row_key, so its rows are not recorded. Add one in destinations.toml, and let a host load it.";
        return Err(OperationError::conflict("NoRowKey", Message::new(text)));
    }
    let known = names(&all);
    all.retain(|record| query.is_none_or(|query| record.query == query));
    if all.is_empty() {
        let text = format!("The destination has no query of that name with a row_key. These have one: {known}.");
        return Err(OperationError::not_found("NoSuchQuery", Message::new(text)));
    }
    Ok(all)
}

/// The record of the named query, or else the destination's only one.
pub async fn record_in_force(
    pool: &Pool,
    tenant: Uuid,
    destination: Uuid,
    query: Option<&str>,
) -> Result<Record, OperationError> {
    match records_in_force(pool, tenant, destination, query).await?.as_slice() {
        [only] => Ok(only.clone()),
        several => Err(OperationError::invalid(format!(
            "several queries have a row_key; name one with `--query` (in the API, `query`): {}",
            names(several)
        ))),
    }
}

fn names(records: &[Record]) -> String {
    records.iter().map(|record| record.query.as_str()).collect::<Vec<_>>().join(", ")
}

/// Records that the destination's records lack no row that has left. Returns whether its jobs had waited for that.
pub async fn confirm(pool: &Pool, tenant: Uuid, destination: Uuid) -> Result<bool, OperationError> {
    records_in_force(pool, tenant, destination, None).await?;
    let has_waited = records::wait_of(pool, destination).await?.is_some();
    if decisions::confirm(pool, destination).await? { Ok(has_waited) } else { Err(held()) }
}

pub(super) fn held() -> OperationError {
    let text = "The database was restored, and nobody has accepted the loss yet. Nothing was recorded. Begin with `waybill database show`, and repeat this after `waybill database accept`.";
    OperationError::conflict("HistoryUnknown", Message::new(text))
}
