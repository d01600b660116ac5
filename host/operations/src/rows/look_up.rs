//! Looks up the status of many rows at once, for a program that copies it into its own database.

use waybill_rules::ids::{DestinationId, JobId, TenantId};
use waybill_store::Pool;
use waybill_store::answers::read::UnmatchedRecords;
use waybill_store::rows::owed::{self, LookedUpRow};

use super::keys;
use super::ledgers::active_ledger;
use crate::error::OperationError;
use crate::text::words::grouped;

const MOST_KEYS: usize = 10_000;

/// Answers in the order of the keys. Those of the file come last.
pub async fn look_up(
    pool: &Pool,
    tenant: TenantId,
    destination: DestinationId,
    query: Option<&str>,
    typed: &[String],
    key_file: Option<&str>,
) -> Result<Vec<LookedUpRow>, OperationError> {
    let record = active_ledger(pool, tenant, destination, query).await?;
    let named = keys::read(&record.row_key, typed, key_file)?;
    if !(1..=MOST_KEYS).contains(&named.len()) {
        return Err(OperationError::invalid(format!(
            "name between 1 and {} keys in one request",
            grouped(MOST_KEYS as u64)
        )));
    }
    let (named, digests): (Vec<_>, Vec<_>) = keys::resolve(pool, &record, named).await?.into_iter().unzip();
    let found = owed::look_up(pool, &digests).await?;
    let jobs: Vec<_> = found.iter().filter_map(|row| row.job).collect();
    let unmatched = UnmatchedRecords::read(pool, &jobs, &digests).await?;
    let rows = found.into_iter().zip(named).zip(digests).map(|((row, key), digest)| {
        let unmatched_answer = row.job.and_then(|job| unmatched.about(JobId(job), digest)).map(|one| one.answer);
        LookedUpRow { key, unmatched_answer, ..row }
    });
    Ok(rows.collect())
}
