//! Records which databases a build reads from, and stops the build if a replica has not yet reached the end of the job's
//! period.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures::future::BoxFuture;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use waybill_rules::schedule::PERIOD;
use waybill_source::{Origin, Rows, SourceError};
use waybill_spool::Spool;

use super::Destination;
use super::open_query::OpenQuery;

/// What a build has seen of its sources.
#[derive(Debug, Clone, Default)]
pub struct SeenSources {
    /// By the names of the queries.
    pub origins: BTreeMap<String, Origin>,
    /// The build was stopped, because a replica lacks a part of its period.
    pub lacks_period: bool,
    /// The name of a query whose database refused the credentials, and the error.
    pub refused_login: Option<(String, String)>,
    /// The name of a query whose address cannot be read or used.
    pub unusable_address: Option<String>,
    /// The digest of the destination's version that has these queries.
    pub version: String,
}

/// Clones share what was seen.
#[derive(Clone, Default)]
pub struct SourceWatch(Arc<Mutex<SeenSources>>);

impl SourceWatch {
    /// A copy of the destination whose queries are watched, for the job that was created at this time.
    pub fn apply(&self, destination: &Destination, created_at: OffsetDateTime) -> Destination {
        self.lock().version.clone_from(&destination.version().digest);
        let with_period = destination
            .version()
            .query_parameters
            .iter()
            .filter(|(_, names)| names.iter().any(|name| PERIOD.contains(&name.as_str())));
        let with_period = with_period.map(|(query, _)| query.clone()).collect();
        let source = Arc::clone(&destination.source);
        destination.clone().with_source(Arc::new(WatchedSource {
            source,
            watch: self.clone(),
            with_period,
            created_at,
        }))
    }

    pub fn seen(&self) -> SeenSources {
        self.lock().clone()
    }

    fn lock(&self) -> MutexGuard<'_, SeenSources> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Clone)]
struct WatchedSource {
    source: Arc<dyn OpenQuery>,
    watch: SourceWatch,
    with_period: Vec<String>,
    created_at: OffsetDateTime,
}

impl OpenQuery for WatchedSource {
    fn open<'a>(
        &'a self,
        query: &'a str,
        parameters: &'a [(String, String)],
    ) -> BoxFuture<'a, Result<Box<dyn Rows>, SourceError>> {
        Box::pin(async move {
            let rows = self.source.open(query, parameters).await.inspect_err(|error| match error {
                SourceError::Login { .. } => {
                    self.watch.lock().refused_login = Some((query.to_owned(), error.to_string()));
                }
                SourceError::Address { .. } => self.watch.lock().unusable_address = Some(query.to_owned()),
                _ => {}
            })?;
            let Some(origin) = rows.origin() else { return Ok(rows) };
            let mut seen = self.watch.lock();
            seen.origins.insert(query.to_owned(), origin.clone());
            let [_, end] = PERIOD;
            let end = parameters
                .iter()
                .find(|(name, _)| name == end)
                .and_then(|(_, text)| OffsetDateTime::parse(text, &Rfc3339).ok());
            // If the period has not ended yet, no database can have all of it. The replica then only has to have reached
            // the time at which the job was created.
            let needed = end.filter(|end| *end <= origin.now + time::Duration::MINUTE).unwrap_or(self.created_at);
            if self.with_period.iter().any(|name| name == query)
                && origin.replayed_until.is_some_and(|until| until < needed)
            {
                seen.lacks_period = true;
                let why = "its replica has not reached the end of the period".to_owned();
                return Err(SourceError::BrokenOff { query: query.to_owned(), row: 0, why });
            }
            Ok(rows)
        })
    }

    fn snapshot_with(&self, spool: &Spool) -> Option<Arc<dyn OpenQuery>> {
        Some(Arc::new(Self { source: self.source.snapshot_with(spool)?, ..self.clone() }))
    }
}
