//! Finds the primary among the servers that a database address lists.
//!
//! After a failover, the former primary can start again as a primary. It still has queued jobs that its successor has
//! since delivered, and using it would send them twice. So all servers are asked, and finding two primaries is an
//! error. A process also never goes back to an earlier timeline, and asks all servers again before it uses one that has
//! been restarted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use sqlx::postgres::PgConnectOptions;
use sqlx::{Connection as _, Executor as _, PgConnection, Row as _};
use waybill_postgres::{Address, Server, Target, place};

/// The pause before a server that has refused a login is asked again.
const ASK_AGAIN: Duration = Duration::from_millis(500);

/// A connection to a suitable server, with its identity if the address lists other servers too.
type Tried = Result<(PgConnection, Option<Identity>), sqlx::Error>;

/// The primary that this process has found last, by the identifier of each database system.
static PRIMARIES: Mutex<BTreeMap<i64, Identity>> = Mutex::new(BTreeMap::new());

/// The servers of one address, each with all that a login needs.
pub(crate) struct Servers {
    pub all: Vec<PgConnectOptions>,
    pub target: Target,
    /// The timeout for connecting to one of them.
    pub within: Duration,
    /// The certificates and private keys. sqlx reads them only once for each entry of `all`.
    pub tls_files: BTreeSet<String>,
}

/// What each new connection must find at its server.
#[derive(Clone, Copy)]
pub(crate) struct Requirement {
    target: Target,
    has_rivals: bool,
}

/// Distinguishes one primary from another. Two host names of the same server give the same identity.
#[derive(PartialEq, Eq)]
struct Identity {
    system: i64,
    timeline: i64,
    started_at: String,
}

impl Servers {
    /// Requires a primary even if the address allows any server. `within` is the connection timeout, unless the address
    /// sets its own.
    pub fn of(address: Address, within: Duration) -> Self {
        Self {
            tls_files: address.servers.iter().flat_map(Server::tls_files).cloned().collect(),
            // Poolers refuse start-up parameters that they do not know.
            all: address.servers.into_iter().map(|server| server.options.extra_float_digits(None)).collect(),
            target: if address.target == Target::Any { Target::Primary } else { address.target },
            within: address.connect_timeout.unwrap_or(within),
        }
    }

    /// When each of `tls_files` was last modified, or `None` if it is missing.
    pub fn tls_files_modified(&self) -> Vec<Option<SystemTime>> {
        self.tls_files.iter().map(|file| std::fs::metadata(file).and_then(|about| about.modified()).ok()).collect()
    }

    /// The server, if there is no other.
    pub fn only(&self) -> Option<&PgConnectOptions> {
        self.all.first().filter(|_| self.all.len() == 1)
    }

    pub fn requirement(&self) -> Requirement {
        Requirement { target: self.target, has_rivals: self.only().is_none() }
    }

    /// Returns the primary with a connection to it. If any server refuses the login or the certificate check fails, the
    /// search fails, because that server may be the true primary.
    pub async fn reach(&self) -> Result<(&PgConnectOptions, PgConnection), sqlx::Error> {
        let (mut primaries, mut failures) = (Vec::new(), Vec::new());
        for (server, tried) in self.all.iter().zip(self.connect_to_all().await) {
            match tried {
                Ok((connection, None)) => return Ok((server, connection)),
                Ok((connection, Some(identity))) => primaries.push((server, connection, identity)),
                Err(error) if self.only().is_some() || is_refusal(&error) => return Err(error),
                Err(error) => failures.push(format!("{}: {error}", place(server))),
            }
        }
        let mut primaries = primaries.into_iter();
        let Some((server, connection, identity)) = primaries.next() else {
            return Err(unusable(format!("no server is a running primary: {}", failures.join("; "))));
        };
        if let Some((other, _, theirs)) = primaries.find(|(.., theirs)| *theirs != identity) {
            return Err(unusable(format!(
                "{} on timeline {} and {} on timeline {} are both primaries; stop the former one, or make it a standby",
                place(server),
                identity.timeline,
                place(other),
                theirs.timeline
            )));
        }
        let mut known = known_primaries();
        if known.get(&identity.system).is_some_and(|last| last.timeline > identity.timeline) {
            return Err(unusable(format!(
                "{} is a former primary; make it a standby, or restart this host if it was restored on purpose",
                place(server)
            )));
        }
        known.insert(identity.system, identity);
        Ok((server, connection))
    }

    /// Tries all servers at once. A standby learns of a new role or password later than its primary, so a server that
    /// refuses a login that a primary accepts gets time to catch up. It counts as refusing until it accepts the login,
    /// even if it stops responding meanwhile.
    async fn connect_to_all(&self) -> Vec<Tried> {
        let connect = |server| Box::pin(self.examine(PgConnection::connect_with(server)));
        let mut tries = futures::future::join_all(self.all.iter().map(connect)).await;
        if tries.iter().all(Result::is_err) {
            return tries;
        }
        for (server, tried) in self.all.iter().zip(&mut tries) {
            if tried.as_ref().is_err_and(is_refused_login) {
                let Ok(connection) = tokio::time::timeout(self.within, Box::pin(wait_for_login(server))).await else {
                    break;
                };
                *tried = Box::pin(self.examine(std::future::ready(Ok(connection)))).await;
            }
        }
        tries
    }

    async fn examine(&self, logging_in: impl Future<Output = Result<PgConnection, sqlx::Error>>) -> Tried {
        let examining = async {
            let mut connection = logging_in.await?;
            let identity = self.requirement().identify(&mut connection).await?;
            Ok((connection, identity))
        };
        let late = |_| Err(unusable("it did not answer in time".to_owned()));
        tokio::time::timeout(self.within, examining).await.unwrap_or_else(late)
    }
}

/// Asks a server until it accepts the login. The caller limits the time, and reports the first refusal.
async fn wait_for_login(server: &PgConnectOptions) -> PgConnection {
    tracing::warn!(
        at = place(server),
        "this server refuses a login that a primary accepts; waiting, in case it is a standby that lags"
    );
    loop {
        tokio::time::sleep(ASK_AGAIN).await;
        match PgConnection::connect_with(server).await {
            Ok(connection) => return connection,
            Err(error) => tracing::debug!(at = place(server), %error, "the login failed again"),
        }
    }
}

impl Requirement {
    /// Fails unless this connection's server is suitable. A primary cannot become a standby without ending its
    /// sessions, so one check for each connection is enough.
    pub async fn check(self, connection: &mut PgConnection) -> Result<(), sqlx::Error> {
        match self.identify(connection).await? {
            Some(identity) if known_primaries().get(&identity.system) != Some(&identity) => {
                Err(unusable("it has been restarted or replaced, so the primary must be found again".to_owned()))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Checks the kind of the server. Its identity is read only if the address has other servers.
    async fn identify(self, connection: &mut PgConnection) -> Result<Option<Identity>, sqlx::Error> {
        const IDENTITY: &str = "SELECT system_identifier, \
            ('x' || lpad(substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8), 16, '0'))::bit(64)::bigint, \
            extract(epoch FROM pg_postmaster_start_time())::text FROM pg_control_system()";
        if self.target == Target::Any {
            return Ok(None);
        }
        let state = connection.fetch_one(Target::QUESTION).await?;
        if let Some(why) = self.target.objection(state.try_get(0)?, state.try_get(1)?) {
            return Err(unusable(why.to_owned()));
        }
        if !self.has_rivals {
            return Ok(None);
        }
        let row = connection.fetch_one(IDENTITY).await?;
        Ok(Some(Identity { system: row.try_get(0)?, timeline: row.try_get(1)?, started_at: row.try_get(2)? }))
    }
}

fn known_primaries() -> MutexGuard<'static, BTreeMap<i64, Identity>> {
    PRIMARIES.lock().unwrap_or_else(PoisonError::into_inner)
}

fn unusable(why: String) -> sqlx::Error {
    sqlx::Error::InvalidArgument(why)
}

/// True if the login, the database's name or a certificate was refused.
pub(crate) fn is_refusal(error: &sqlx::Error) -> bool {
    waybill_postgres::is_tls_failure(error) || is_refused_login(error)
}

/// True if the server does not know the role, its password or the database.
fn is_refused_login(error: &sqlx::Error) -> bool {
    let code = error.as_database_error().and_then(sqlx::error::DatabaseError::code);
    code.is_some_and(|code| code.starts_with("28") || code.starts_with("3D"))
}
