//! Has the source databases check the queries of each version that becomes active, so that a mistake shows before the
//! next run.
//!
//! No query is run, and no job is stopped. Queries that fail are checked again at growing intervals, until they have
//! passed once. Destinations with the same queries and databases share one check.

use std::collections::HashMap;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use waybill_plugin::{Destination, Registry};
use waybill_source::{Described, Origin, SourceError};
use waybill_store::query_checks::{self, QueryCheckError};
use waybill_store::{Pool, StoreError};

use crate::server_check::row_key_error;

/// The time that a database has for one query.
pub(crate) const WITHIN: Duration = Duration::from_secs(10);
/// A run begins no check after this time, so that a silent database does not keep a new version waiting.
const LONGEST_RUN: Duration = Duration::from_secs(30);
const FIRST_PAUSE: Duration = Duration::from_secs(2);
const LONGEST_PAUSE: Duration = Duration::from_mins(5);
/// A database may lock an account after a few refused logins. A changed password is tried at once.
const PAUSE_AFTER_REFUSED_LOGIN: Duration = Duration::from_hours(6);

/// What the databases have said about each query of a destination.
pub(crate) type Examined = Vec<(Described, Option<Origin>)>;

pub struct QueryChecker {
    pool: Pool,
    registry: Registry,
    stop: CancellationToken,
    /// By the fingerprint of the queries: when they failed last, and how long to wait after that.
    pauses: Mutex<HashMap<u64, (Instant, Duration)>>,
}

impl QueryChecker {
    pub fn new(pool: Pool, registry: Registry, stop: CancellationToken) -> Self {
        Self { pool, registry, stop, pauses: Mutex::default() }
    }

    pub async fn run_once(&self) -> Result<(), StoreError> {
        let (began, mut pauses) = (Instant::now(), self.pauses.lock().await);
        pauses.retain(|_, (since, pause)| since.elapsed() < *pause + LONGEST_PAUSE);
        let mut examined = HashMap::new();
        for open in query_checks::open(&self.pool).await? {
            let served = self.registry.find(open.destination).map(|served| served.destination);
            let Some(destination) = served.filter(|own| own.version().digest == open.digest) else { continue };
            let queries = destination.fingerprint_of_queries();
            let last = pauses.get(&queries).copied().filter(|_| open.has_failed);
            let is_due = last.is_none_or(|(since, pause)| since.elapsed() >= pause) && began.elapsed() < LONGEST_RUN;
            if is_due && !examined.contains_key(&queries) {
                let Some(found) = self.stop.run_until_cancelled(destination.examine_queries(WITHIN)).await else {
                    break;
                };
                pauses.insert(queries, (Instant::now(), pause_after(&found, last.map(|(_, pause)| pause))));
                examined.insert(queries, found);
            }
            let Some(found) = examined.get(&queries) else { continue };
            let fault = fault_of(&destination, found);
            query_checks::note(&self.pool, destination.id, &open.digest, fault.as_ref()).await?;
            if let Some(QueryCheckError { why, .. }) = fault.filter(|_| !open.has_failed) {
                tracing::warn!(destination = destination.name, why, "a query did not pass its check");
            }
        }
        Ok(())
    }
}

/// The first definite error in the destination's queries, or else the first reason why one could not be checked.
pub(crate) fn fault_of(destination: &Destination, examined: &Examined) -> Option<QueryCheckError> {
    let faults = examined.iter().filter_map(|(described, _)| match &described.columns {
        Ok(_) => row_key_error(described, &destination.version().rows).map(|fault| QueryCheckError {
            why: format!("the query {:?} cannot be used: {fault}", described.query),
            is_certain: true,
        }),
        Err(error) => Some(QueryCheckError {
            why: error.to_string(),
            is_certain: error.remedy().is_none_or(|remedy| remedy == waybill_rules::job::remedy::Remedy::Person),
        }),
    });
    faults.min_by_key(|fault| !fault.is_certain)
}

fn pause_after(examined: &Examined, last: Option<Duration>) -> Duration {
    if examined.iter().any(|(described, _)| matches!(described.columns, Err(SourceError::Login { .. }))) {
        return PAUSE_AFTER_REFUSED_LOGIN;
    }
    last.map_or(FIRST_PAUSE, |pause| (pause * 2).min(LONGEST_PAUSE))
}
