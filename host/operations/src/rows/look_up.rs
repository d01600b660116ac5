//! How many rows stand, for a program that marks them in its own books.

use uuid::Uuid;
use waybill_store::Pool;
use waybill_store::rows::owed::{self, LookedUpRow};

use super::keys;
use super::records::record_in_force;
use crate::error::OperationError;
use crate::words::grouped;

const MOST_KEYS: usize = 10_000;

/// Answers in the order of the keys. Those of the file come last.
pub async fn look_up(
    pool: &Pool,
    tenant: Uuid,
    destination: Uuid,
    query: Option<&str>,
    typed: &[String],
    key_file: Option<&str>,
) -> Result<Vec<LookedUpRow>, OperationError> {
    let record = record_in_force(pool, tenant, destination, query).await?;
    let mut named = keys::all_typed(&record.row_key, typed)?;
    if let Some(text) = key_file {
        named.extend(keys::in_file(&record.row_key, text)?);
    }
    if !(1..=MOST_KEYS).contains(&named.len()) {
        return Err(OperationError::invalid(format!(
            "name between 1 and {} keys in one request",
            grouped(MOST_KEYS as u64)
        )));
    }
    let found = owed::look_up(pool, &keys::digests(&record, &named)).await?;
    Ok(found.into_iter().zip(named).map(|(row, key)| LookedUpRow { key, ..row }).collect())
}
