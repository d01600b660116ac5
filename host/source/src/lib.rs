//! Reads the tenant's data through the queries that the operator named for one destination.
//!
//! The host binds the tenant, so no plugin can ask for another tenant's rows. Rows stream in batches, so a whole result
//! is never in memory. A build's queries share a snapshot, which ends before the file is delivered. This is the only
//! crate that runs the operator's SQL. It runs read-only, as the database role that the operator configured.
//!
//! The scheme of a query's address chooses a driver. Each driver has a folder, and `dialect.rs` lists them.

mod address;
mod batch;
mod csv_rows;
mod dialect;
mod digests;
mod driver;
mod file;
mod layout;
mod logins;
mod mysql;
mod notation;
mod origin;
mod postgres;
mod query;
mod read_layout;
mod row_label;
mod stream;
mod typed_rows;
mod uploaded;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

pub use batch::Batch;
pub use dialect::{Dialect, check_query, parameters};
pub use digests::{KeyFault, RowDigester, RowSecret, key_columns};
pub use file::FileRows;
use futures::future::BoxFuture;
pub use layout::{ColumnKind, Layout, LayoutColumn};
pub use origin::Origin;
pub use read_layout::read_layout;
pub use row_label::RowLabel;
pub use typed_rows::RowsFault;
pub use uploaded::UploadedRows;
use uuid::Uuid;
use waybill_rules::job::remedy::Remedy;
use waybill_rules::schedule::PERIOD;
use waybill_rules::stored_text::{QUERY_REFUSED, missing_parameter};
use waybill_spool::Spool;

use crate::dialect::Drivers;
use crate::driver::{Settings, Snapshot};

/// A column of a result. `of` is one of: boolean, integer, float, text, bytes, timestamp, json.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Column {
    pub name: String,
    pub of: String,
}

/// A name that several of these columns have.
pub fn repeated_name(columns: &[Column]) -> Option<&str> {
    let mut seen = BTreeSet::new();
    columns.iter().map(|column| column.name.as_str()).find(|name| !seen.insert(*name))
}

/// A value as plugins see it. Exact numerics, dates, times and JSON are text; timestamps are RFC 3339 text.
#[derive(Debug, Clone, PartialEq)]
pub enum Value {
    Null,
    Boolean(bool),
    Integer(i64),
    Float(f64),
    Text(String),
    Bytes(Vec<u8>),
}

/// An open result, read in batches and in order.
pub trait Rows: Send {
    fn columns(&self) -> &[Column];
    /// Returns at most `most` rows. An empty batch marks the end, and every later batch is empty too.
    fn next(&mut self, most: u32) -> BoxFuture<'_, Result<Vec<Vec<Value>>, SourceError>>;

    /// What a column of the type `text` is in the database: `decimal`, `date`, or `string` for anything else. `None` if
    /// unknown.
    #[doc(hidden)]
    fn exact_type(&self, _column: usize) -> Option<&'static str> {
        None
    }

    /// `None` for rows that come from no database.
    #[doc(hidden)]
    fn origin(&self) -> Option<&Origin> {
        None
    }

    /// The next rows, packed. Empty at the end.
    #[doc(hidden)]
    fn next_batch(&mut self) -> BoxFuture<'_, Result<Batch, SourceError>> {
        Box::pin(async move { Ok(Batch::of(&self.next(500).await?)) })
    }
}

/// The address of a query's database. `Url` is only for addresses without a password.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Database {
    Url(String),
    UrlFile(PathBuf),
    UrlEnv(String),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Query {
    /// Parameters are `:name` and are bound as text: cast them where the column is of another type (`:tenant::uuid`).
    pub sql: String,
    pub database: Database,
}

/// The named queries of one destination, bound to its tenant.
#[derive(Clone)]
pub struct Queries {
    tenant: Uuid,
    drivers: Drivers,
    settings: Settings,
    /// Without it, each query has a snapshot of its own.
    snapshots: Option<Arc<Snapshots>>,
    by_name: Arc<BTreeMap<String, Query>>,
    without_tenant: BTreeSet<String>,
    /// The parameters that were found in each query when its bundle was read.
    known_parameters: Arc<BTreeMap<String, Vec<String>>>,
}

/// The snapshots of one build, by address.
type Snapshots = Mutex<HashMap<String, Arc<dyn Snapshot>>>;

/// A database's description of a query, obtained without running it.
#[derive(Debug)]
pub struct Described {
    pub query: String,
    /// Its columns, or why it cannot be run.
    pub columns: Result<Vec<Column>, SourceError>,
    /// The time zone and date style that it runs with, in words.
    pub conventions: Option<String>,
}

/// Why a query's rows could not be read. The messages never contain a row's values.
#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    #[error("there is no query {name:?}; {known}")]
    UnknownQuery { name: String, known: String },
    #[error(
        "a query without :tenant would read every tenant's rows; add a condition such as `where tenant_id = :tenant::uuid` (for MySQL, without `::uuid`), or set `all_rows = true` if all its rows are this tenant's"
    )]
    NoTenant,
    #[error("the query has more than one statement; only one is allowed")]
    ManyStatements,
    #[error("{}", missing_parameter(query, parameter))]
    MissingParameter { query: String, parameter: String },
    #[error("the parameter :tenant of the query {query:?} is set by the host; a plugin cannot set it")]
    TenantIsBound { query: String },
    #[error("the database address for the query {query:?} cannot be used: {why}")]
    Address { query: String, why: String },
    #[error(
        "the database of the query {query:?} at {at} cannot be reached ({why}); check that it is running there and \
         accepts the credentials in the query's url"
    )]
    Unreachable { query: String, at: String, why: String },
    #[error(
        "the database of the query {query:?} at {at} refuses the credentials in the query's url ({why}); correct the \
         url, or grant that database role access"
    )]
    Login { query: String, at: String, why: String },
    #[error(
        "the database role of the query {query:?} lacks a privilege ({why}); grant it access to what the query reads"
    )]
    Forbidden { query: String, why: String },
    #[error(
        "the database of the query {query:?} did not check it within {} s; make sure that it responds and that no other session has locked the tables",
        .within.as_secs()
    )]
    NotDescribed { query: String, within: Duration },
    #[error("{QUERY_REFUSED} {query:?}: {why}")]
    Refused { query: String, why: String },
    #[error(
        "the column {column:?} of the query {query:?} has the type {of}, which is not supported; {}",
        postgres::conversion(&Dialect::Postgres.quote(column), of)
            .map_or_else(|| "cast it to text in the query".to_owned(), |converted| format!("select {converted} instead"))
    )]
    UnsupportedType { query: String, column: String, of: String },
    #[error("row {row}, column {column:?} of the query {query:?} cannot be read: {why}")]
    Unreadable { query: String, row: u64, column: String, why: String },
    #[error("the connection to the database of the query {query:?} was lost after row {row}: {why}")]
    Lost { query: String, row: u64, why: String },
    #[error("the query {query:?} was canceled after row {row}: {why}")]
    BrokenOff { query: String, row: u64, why: String },
    #[error("record {record} of the job's file, counting the header line: {why}")]
    Upload { record: u64, why: String },
}

impl SourceError {
    /// What must happen for another attempt to succeed. `None` if the query, the data or the plugin is at fault.
    pub fn remedy(&self) -> Option<Remedy> {
        match self {
            Self::Address { .. } | Self::Login { .. } | Self::Forbidden { .. } => Some(Remedy::Person),
            Self::Unreachable { .. } | Self::Lost { .. } => Some(Remedy::Reachable),
            Self::BrokenOff { .. } | Self::NotDescribed { .. } => Some(Remedy::AnotherAttempt),
            Self::UnknownQuery { .. }
            | Self::NoTenant
            | Self::ManyStatements
            | Self::MissingParameter { .. }
            | Self::TenantIsBound { .. }
            | Self::Refused { .. }
            | Self::UnsupportedType { .. }
            | Self::Upload { .. }
            | Self::Unreadable { .. } => None,
        }
    }

    /// True if the server belongs to a cluster, and does not get the changes of the other members now.
    #[doc(hidden)]
    pub fn is_offline_member(&self) -> bool {
        matches!(self, Self::Unreachable { why, .. } if why == mysql::OFFLINE_MEMBER)
    }

    /// The error for a connection that failed because the database at `at` has TLS that we do not speak, or a certificate
    /// that we do not trust. `authorities` is the parameter of the url that names the trusted ones.
    fn of_tls(query: &str, at: &str, cause: &std::io::Error, authorities: &str) -> Option<Self> {
        let error = cause.get_ref()?.downcast_ref()?;
        let why = if let Some(what) = waybill_tls::unsupported(error) {
            format!("no TLS can be set up with the database at {at}, because {what}. Or reach it through a tunnel")
        } else {
            let what = waybill_tls::untrusted(error, authorities)?;
            format!("Waybill does not trust the certificate of the database at {at}, because {what}")
        };
        Some(Self::Address { query: query.to_owned(), why })
    }
}

/// Leaves out the connections, whose addresses contain passwords.
impl std::fmt::Debug for Queries {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Queries").field("tenant", &self.tenant).field("by_name", &self.by_name).finish_non_exhaustive()
    }
}

impl Queries {
    pub fn new(tenant: Uuid, queries: BTreeMap<String, Query>) -> Self {
        Self {
            tenant,
            drivers: Drivers::default(),
            settings: Settings::default(),
            snapshots: None,
            by_name: Arc::new(queries),
            without_tenant: BTreeSet::new(),
            known_parameters: Arc::default(),
        }
    }

    /// A copy for one build. Its queries with the same address see the same data for as long as the copy lives.
    #[must_use]
    pub fn in_one_snapshot(&self) -> Self {
        Self { snapshots: Some(Arc::default()), ..self.clone() }
    }

    /// Names the spool for results that a driver must store. Without one, it uses the temporary directory.
    #[doc(hidden)]
    #[must_use]
    pub fn storing_in(mut self, spool: Spool) -> Self {
        self.settings.spool = Some(spool);
        self
    }

    /// Sets the parameters that were found in each query when its bundle was read. A query is refused if its driver finds
    /// different ones, because the host has based its stored state on these.
    #[doc(hidden)]
    #[must_use]
    pub fn with_known_parameters(self, by_query: BTreeMap<String, Vec<String>>) -> Self {
        Self { known_parameters: Arc::new(by_query), ..self }
    }

    /// Names the columns of each query's `row_key`, whose spelling must never change.
    #[doc(hidden)]
    #[must_use]
    pub fn with_row_keys(mut self, by_query: BTreeMap<String, Vec<String>>) -> Self {
        self.settings.row_keys = Arc::new(by_query);
        self
    }

    /// Sets the time zone in which queries to PostgreSQL run. Without one, they run in their database's own.
    #[must_use]
    pub fn in_time_zone(mut self, zone: Option<String>) -> Self {
        self.settings.time_zone = zone;
        self
    }

    /// Says whether the builder is known to open only one query.
    #[must_use]
    pub fn one_for_each_build(mut self, known: bool) -> Self {
        self.settings.one_query = known;
        self
    }

    /// Sets a timeout that the database enforces on each query, even if this process dies.
    #[must_use]
    pub fn within(mut self, within: Duration) -> Self {
        self.settings.within = Some(within);
        self
    }

    /// These queries need not use `:tenant`: the operator has stated that all their rows are the tenant's.
    #[must_use]
    pub fn without_tenant(self, names: BTreeSet<String>) -> Self {
        Self { without_tenant: names, ..self }
    }

    /// Checks the query as its database will read it. Returns that database's dialect and address.
    fn check(&self, name: &str, query: &Query) -> Result<(Dialect, String), SourceError> {
        let wrong = |why: String| SourceError::Address { query: name.to_owned(), why };
        let url = address::url(name, &query.database)?;
        let dialect =
            Dialect::of_url(&url).ok_or_else(|| wrong(format!("it is not of the form {}", Dialect::FORMS)))?;
        match dialect.check(&query.sql) {
            Err(SourceError::NoTenant) if self.without_tenant.contains(name) => {}
            checked => checked?,
        }
        let is_found = |known: &Vec<String>| dialect.parameters(&query.sql).eq(known.iter().map(String::as_str));
        if !self.known_parameters.get(name).is_none_or(is_found) {
            return Err(wrong(format!(
                "it points to a database with a different SQL dialect than the bundle expects; set `dialect = \"{}\"` \
                 beside the query's `sql`",
                dialect.name()
            )));
        }
        Ok((dialect, url))
    }

    fn snapshot(&self, dialect: Dialect, url: String) -> Arc<dyn Snapshot> {
        let (driver, [start, _]) = (self.drivers.of(dialect), PERIOD);
        let has_period = self.by_name.values().any(|query| dialect.parameters(&query.sql).any(|name| name == start));
        let settings = Settings { has_period, ..self.settings.clone() };
        let Some(shared) = &self.snapshots else {
            return driver.snapshot(url, Settings { one_query: true, ..settings });
        };
        let mut shared = shared.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(shared.entry(url.clone()).or_insert_with(|| driver.snapshot(url, settings)))
    }

    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.by_name.keys().map(String::as_str)
    }

    /// A hash that, within one process, is equal for queries for which [`Self::describe`] returns the same, whatever their
    /// tenants.
    #[doc(hidden)]
    pub fn fingerprint(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        (&self.settings.time_zone, &self.settings.row_keys).hash(&mut hasher);
        for (name, query) in self.by_name.iter() {
            let address = self.check(name, query).map(|(_, url)| url).map_err(|error| error.to_string());
            (name, &query.sql, address).hash(&mut hasher);
        }
        hasher.finish()
    }

    /// Has each query's database describe it without running it. `within` is the time limit for each. Parameters other
    /// than the tenant need no values.
    pub fn describe(&self, within: Duration) -> BoxFuture<'_, Vec<Described>> {
        Box::pin(async move { self.examine(within).await.into_iter().map(|(described, _)| described).collect() })
    }

    /// Like [`Self::describe`], and also returns each query's [`Origin`].
    #[doc(hidden)]
    pub fn examine(&self, within: Duration) -> BoxFuture<'_, Vec<(Described, Option<Origin>)>> {
        Box::pin(async move {
            let mut described = Vec::with_capacity(self.by_name.len());
            for (name, query) in self.by_name.iter() {
                let (mut conventions, mut origin) = (None, None);
                let describe = async {
                    let (dialect, url) = self.check(name, query)?;
                    let bound = query::bind_nothing(dialect.lexer(), name, &query.sql, self.tenant)?;
                    // New drivers keep no connections, so the login is checked too.
                    let settings = Settings { within: Some(within), ..self.settings.clone() };
                    let snapshot = Drivers::default().of(dialect).snapshot(url, settings);
                    let description = snapshot.describe(name, bound).await?;
                    conventions = Some(description.conventions);
                    origin =
                        Some(Origin { limit: query::limit(dialect.lexer(), &query.sql, &[]), ..description.origin });
                    Ok(description.columns)
                };
                let columns = tokio::time::timeout(within, describe)
                    .await
                    .unwrap_or_else(|_| Err(SourceError::NotDescribed { query: name.clone(), within }));
                described.push((Described { query: name.clone(), columns, conventions }, origin));
            }
            described
        })
    }

    /// Runs a query by its name with the tenant and the given parameters bound. Parameters that it does not use are ignored.
    pub fn open<'a>(
        &'a self,
        name: &'a str,
        parameters: &'a [(String, String)],
    ) -> BoxFuture<'a, Result<Box<dyn Rows>, SourceError>> {
        Box::pin(async move {
            let Some(query) = self.by_name.get(name) else {
                let known: Vec<&str> = self.names().collect();
                let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
                let known = format!("the destination has {known} in destinations.toml");
                return Err(SourceError::UnknownQuery { name: bounded(name), known });
            };
            if parameters.iter().any(|(parameter, _)| parameter == query::TENANT) {
                return Err(SourceError::TenantIsBound { query: name.to_owned() });
            }
            let (dialect, url) = self.check(name, query)?;
            let bound = query::bind(dialect.lexer(), name, &query.sql, self.tenant, parameters)?;
            let snapshot = self.snapshot(dialect, url);
            let mut rows = snapshot.open(name, bound).await?;
            rows.origin.limit = query::limit(dialect.lexer(), &query.sql, parameters);
            Ok(Box::new(rows) as Box<dyn Rows>)
        })
    }
}

/// Shortens a name from a plugin for an error message.
fn bounded(text: &str) -> String {
    text.chars().take(64).collect()
}
