//! A digest of the rows that builders read, which is the same in whatever order a query returns them.
//!
//! Each row is hashed by itself, and the hashes of each query are added up. This detects data that is sent twice by
//! mistake. It is not meant to withstand an attacker who constructs rows with the same sum.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use sha2::Digest as _;
use waybill_rules::job::facts::Sha256;
use waybill_source::Batch;
use waybill_spool::SpoolFile;

use crate::destination::sealing::content_bytes;
use crate::destination::watched_rows::{Reading, RowWatcher};
use crate::sandbox::call_error::CallError;

/// The sum for each query that has returned a row.
#[derive(Default)]
pub(crate) struct GivenRows(Mutex<BTreeMap<String, [u128; 2]>>);

impl GivenRows {
    /// The digest of the rows and the job's file, or `None` if both are empty. A file alone has its own checksum.
    pub async fn digest(&self, file: Option<&SpoolFile>) -> Result<Option<Sha256>, CallError> {
        let file = match file {
            Some(file) if content_bytes(file.as_scratch()).await? > 0 => Some(file.sha256()),
            Some(_) | None => None,
        };
        let sums = self.sums();
        if sums.is_empty() {
            return Ok(file);
        }
        let mut hash = sha2::Sha256::new_with_prefix(file.map_or([0; 32], |file| file.0));
        for (query, sum) in sums.iter() {
            hash.update((query.len() as u64).to_le_bytes());
            hash.update(query);
            hash.update(sum.map(u128::to_le_bytes).as_flattened());
        }
        Ok(Some(Sha256(hash.finalize().into())))
    }

    fn add(&self, query: &str, batch: &Batch, columns: usize) {
        if batch.cells.is_empty() {
            return;
        }
        let mut sums = self.sums();
        let sum = sums.entry(query.to_owned()).or_default();
        let (mut values, mut row) = (batch.values(), Vec::new());
        for _ in 0..batch.cells.len() / columns.max(1) {
            row.clear();
            for (case, text) in values.by_ref().take(columns) {
                // UTF-8 never contains the byte 0xff, so it marks the end of a value unambiguously.
                row.extend_from_slice(text.as_bytes());
                row.extend_from_slice(&[0xff, case]);
            }
            let hash: [u8; 32] = sha2::Sha256::digest(&row).into();
            for (half, bytes) in sum.iter_mut().zip(hash.as_chunks().0) {
                *half = half.wrapping_add(u128::from_le_bytes(*bytes));
            }
        }
    }

    fn sums(&self) -> MutexGuard<'_, BTreeMap<String, [u128; 2]>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl RowWatcher for GivenRows {
    fn see(&self, reading: &Reading, batch: &Batch) {
        self.add(&reading.query, batch, reading.columns.len());
    }
}

#[cfg(test)]
mod tests {
    use waybill_source::Value;

    use super::*;

    async fn digest(queries: &[(&str, &[[Option<&str>; 2]])]) -> Option<Sha256> {
        let given = GivenRows::default();
        for (query, rows) in queries {
            let value = |text: Option<&str>| text.map_or(Value::Null, |text| Value::Text(text.to_owned()));
            let rows: Vec<_> = rows.iter().map(|row| row.map(value).to_vec()).collect();
            given.add(query, &Batch::of(&rows), 2);
        }
        given.digest(None).await.unwrap()
    }

    #[tokio::test]
    async fn the_digest_ignores_only_the_order_of_rows() {
        let (one, two) = ([Some("ab"), Some("")], [Some("c"), Some("d")]);
        let first = digest(&[("a", &[one, two])]).await;
        assert_eq!(digest(&[("a", &[two]), ("b", &[]), ("a", &[one])]).await, first);
        assert_eq!(digest(&[("a", &[])]).await, None);
        for other in [
            digest(&[("b", &[one, two])]).await,
            digest(&[("a", &[one, two, two, two])]).await,
            digest(&[("a", &[[Some("ab"), None], two])]).await,
            digest(&[("a", &[[Some("a"), Some("b")], two])]).await,
        ] {
            assert!(other.is_some() && other != first);
        }
    }
}
