//! The background task that polls destinations for answers. One poll of one destination is called a round.

use std::convert::Infallible;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;
use waybill_plugin::Registry;
use waybill_remote::SessionCache;
use waybill_spool::Spool;
use waybill_store::answers::fetching::{self, Round};
use waybill_store::{Pool, StoreError};
use waybill_uploads::Uploads;

use crate::memory::FolderMemories;
use crate::visit::Visit;
use crate::{api_results, folder, reading};

/// How many destinations are visited at once, so that a slow partner does not delay the others.
const AT_ONCE: usize = 4;
/// After a host has died in a round, its destination waits this long for another host.
const LEASE: Duration = Duration::from_secs(30);
/// How often to check for further due rounds while some are running.
const POLL_DURING_ROUNDS: Duration = Duration::from_secs(1);

/// Fetches and reads answers. It runs beside a worker, and shares the worker's database role and sessions.
pub struct AnswerFetcher {
    pub pool: Pool,
    pub registry: Registry,
    pub sessions: SessionCache,
    pub spool: Spool,
    pub uploads: Uploads,
    pub memories: FolderMemories,
    /// Stops the running rounds. A later round repeats what they have not finished.
    pub stop: CancellationToken,
}

impl AnswerFetcher {
    /// Runs rounds until none is due and none is running.
    pub fn run_once(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async {
            let mut under_way = FuturesUnordered::new();
            loop {
                let served = self.served();
                if !served.is_empty() && !self.stop.is_cancelled() {
                    fetching::request_checks(&self.pool).await?;
                    while under_way.len() < AT_ONCE
                        && let Some(round) = fetching::claim(&self.pool, &served, LEASE).await?
                    {
                        under_way.push(self.make_round(round));
                    }
                }
                match tokio::time::timeout(POLL_DURING_ROUNDS, under_way.next()).await {
                    Ok(None) => return Ok(()),
                    Ok(Some(ended)) => ended?,
                    Err(_) => {}
                }
            }
        })
    }

    /// Returns the served destinations that have a reader, each with the digest of its rules for answers.
    fn served(&self) -> Vec<(Uuid, String)> {
        let bundles = self.registry.bundles();
        let destinations = bundles.iter().flat_map(|bundle| &bundle.destinations);
        destinations.filter_map(|one| Some((one.id, one.answer_rules().first()?.digest.clone()))).collect()
    }

    async fn make_round(&self, round: Round) -> Result<(), StoreError> {
        let problem = tokio::select! {
            problem = self.visit(round) => problem,
            () = self.stop.cancelled() => None,
            never = self.keep_lease(round) => match never {},
        };
        if let Some(problem) = &problem {
            tracing::warn!(destination = %round.destination, problem, "not all answers could be fetched; trying again");
        }
        fetching::finish(&self.pool, round, problem.as_deref()).await
    }

    /// Fetches the destination's new answers and reads them. Returns the error, if something could not be fetched or
    /// read.
    async fn visit(&self, round: Round) -> Option<String> {
        let served = self.registry.find(round.destination)?;
        let Self { pool, spool, uploads, .. } = self;
        let readers = served.destination.answer_rules();
        let visit = Visit {
            pool,
            spool,
            uploads,
            served: &served,
            reader: 0,
            rules: readers.first()?,
            round,
            absent_rivals: &[],
        };
        if round.only_reads {
            return reading::read_stored(&visit, None).await.err().map(|error| error.to_string());
        }
        let mut memory = self.memories.take(round.destination);
        let fetched = match served.bundle.manifest.api() {
            Some(terms) => Box::pin(api_results::fetch_due(&visit, terms, &self.sessions)).await.map(|()| false),
            None => folder::fetch_new(&visit, &self.sessions, &mut memory).await,
        };
        let last_download = memory.last_download.take();
        self.memories.put_back(round.destination, memory);
        // Even if fetching failed, read what it stored before the failure.
        let read = reading::read_stored(&visit, last_download.as_ref()).await;
        match (fetched, read) {
            (Err(error), _) | (_, Err(error)) => Some(error.to_string()),
            (Ok(true), Ok(())) if readers.iter().any(|rules| rules.accepts_by_silence) => {
                fetching::note_silence(pool, round, &visit.rules.digest).await.err().map(|error| error.to_string())
            }
            (Ok(_), Ok(())) => None,
        }
    }

    async fn keep_lease(&self, round: Round) -> Infallible {
        loop {
            tokio::time::sleep(LEASE / 3).await;
            if let Err(error) = fetching::renew(&self.pool, round, LEASE).await {
                tracing::warn!(destination = %round.destination, %error, "the lease on a folder of answers was not renewed");
            }
        }
    }
}
