//! Records which databases a build reads from, and stops the build if one of them does not have all of its rows yet.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures::future::BoxFuture;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use waybill_bundle::DestinationVersion;
use waybill_rules::period_wait::{CLOCK_TOLERANCE, PeriodStep, PeriodWait};
use waybill_rules::rows::KeyedQuery;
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
    /// The build was stopped, because a replica lacks a part of its period, or a cluster's member is offline.
    pub is_behind: bool,
    /// The name of a query whose server is an offline member of a cluster.
    pub offline_member: Option<String>,
    pub period_wait: PeriodWait,
    /// What the open transactions in the sources mean for the job's period.
    pub period_step: PeriodStep,
    /// The name of a query whose database refused the credentials, and the error.
    pub refused_login: Option<(String, String)>,
    /// The name of a query whose address cannot be read or used.
    pub unusable_address: Option<String>,
    /// The digest of the destination's version that has these queries.
    pub version: String,
}

/// Clones share what was seen.
#[derive(Clone)]
pub struct SourceWatch(Arc<Mutex<SeenSources>>);

/// True if a row that appears late in the query's result is found by a later run, or by the balance.
pub fn finds_late_rows(version: &DestinationVersion, query: &str) -> bool {
    let [start, _] = PERIOD;
    version.rows.queries.get(query).is_some_and(KeyedQuery::withholds) && !uses(version, query, start)
}

fn uses(version: &DestinationVersion, query: &str, parameter: &str) -> bool {
    version.query_parameters.get(query).is_some_and(|names| names.iter().any(|name| name == parameter))
}

impl SourceWatch {
    /// Continues the wait of the job's earlier attempts.
    pub fn after(period_wait: PeriodWait) -> Self {
        Self(Arc::new(Mutex::new(SeenSources { period_wait, ..SeenSources::default() })))
    }

    /// A copy of the destination whose queries are watched, for the job that was created at this time.
    pub fn apply(&self, destination: &Destination, created_at: OffsetDateTime) -> Destination {
        self.lock().version.clone_from(&destination.version().digest);
        destination.clone().with_source(Arc::new(WatchedSource {
            source: Arc::clone(&destination.source),
            watch: self.clone(),
            version: Arc::new(destination.version().clone()),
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
    version: Arc<DestinationVersion>,
    created_at: OffsetDateTime,
}

impl WatchedSource {
    fn note_error(&self, query: &str, error: &SourceError) {
        let mut seen = self.watch.lock();
        match error {
            SourceError::Login { .. } => seen.refused_login = Some((query.to_owned(), error.to_string())),
            SourceError::Address { .. } => seen.unusable_address = Some(query.to_owned()),
            _ if error.is_offline_member() => (seen.is_behind, seen.offline_member) = (true, Some(query.to_owned())),
            _ => {}
        }
    }

    /// Returns why the build must stop, if it must.
    fn note_origin(&self, query: &str, parameters: &[(String, String)], origin: &Origin) -> Option<&'static str> {
        let mut seen = self.watch.lock();
        let mut noted = origin.clone();
        if finds_late_rows(&self.version, query) {
            noted.late_rows.clear();
        }
        seen.origins.insert(query.to_owned(), noted);
        let [start, end] = PERIOD;
        let end = parameters.iter().find(|(name, _)| name == end);
        let end = end.and_then(|(_, text)| OffsetDateTime::parse(text, &Rfc3339).ok());
        // If the period has not ended yet, no database can have all of it. The replica then only has to have reached
        // the time at which the job was created.
        let needed = end.filter(|end| *end <= origin.now + CLOCK_TOLERANCE).unwrap_or(self.created_at);
        if PERIOD.iter().any(|bound| uses(&self.version, query, bound))
            && origin.replayed_until.is_some_and(|until| until < needed)
        {
            seen.is_behind = true;
            return Some("its replica has not reached the end of the period");
        }
        let end = end.filter(|_| uses(&self.version, query, start))?;
        let step = seen.period_wait.step(end, &origin.identity, origin.now, &origin.open_writers);
        seen.period_step = seen.period_step.max(step);
        (step == PeriodStep::Wait).then_some("its database may still commit rows of the period")
    }
}

impl OpenQuery for WatchedSource {
    fn open<'a>(
        &'a self,
        query: &'a str,
        parameters: &'a [(String, String)],
    ) -> BoxFuture<'a, Result<Box<dyn Rows>, SourceError>> {
        Box::pin(async move {
            let rows = self.source.open(query, parameters).await.inspect_err(|error| self.note_error(query, error))?;
            match rows.origin().and_then(|origin| self.note_origin(query, parameters, origin)) {
                Some(why) => Err(SourceError::BrokenOff { query: query.to_owned(), row: 0, why: why.to_owned() }),
                None => Ok(rows),
            }
        })
    }

    fn snapshot_with(&self, spool: &Spool) -> Option<Arc<dyn OpenQuery>> {
        Some(Arc::new(Self { source: self.source.snapshot_with(spool)?, ..self.clone() }))
    }
}
