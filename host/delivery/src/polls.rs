//! The statements that the lease keeper and the stop watcher repeat while attempts run.

use std::sync::Arc;
use std::time::Duration;

use waybill_rules::ids::{AttemptId, JobId};
use waybill_store::{self as store, Pool, Write};
use waybill_telemetry::log::error_chain;

use crate::lease_keeper::{Renewal, RenewalQuery};
use crate::stop_watcher::StopRequestQuery;

pub(crate) fn renewals(pool: Pool, lease: Duration) -> RenewalQuery {
    Arc::new(move |job, attempt| {
        let pool = pool.clone();
        Box::pin(async move {
            match store::renew(&pool, JobId(job), AttemptId(attempt), lease).await {
                Ok(Write::Written(())) => Renewal::Renewed,
                Ok(Write::Refused(_) | Write::Absent) => Renewal::Lost,
                Err(error) => Renewal::Failed { why: error_chain(&error) },
            }
        })
    })
}

/// A failed poll is skipped.
pub(crate) fn stop_requests(pool: Pool) -> StopRequestQuery {
    Arc::new(move |attempts| {
        let pool = pool.clone();
        Box::pin(async move {
            match store::watch_stop(&pool, &attempts).await {
                Ok(asked) => asked,
                Err(error) => {
                    tracing::debug!(error = error_chain(&error), "could not check for stop requests");
                    Vec::new()
                }
            }
        })
    })
}
