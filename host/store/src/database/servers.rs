//! Finds the primary among the servers of an address. They are tried in their order, as psql does it.

use std::time::Duration;

use sqlx::postgres::PgConnectOptions;
use sqlx::{Connection as _, Executor as _, PgConnection, Row as _};
use waybill_postgres::{Address, Target};

/// The servers of one address, each with all that a login needs.
pub(crate) struct Servers {
    pub all: Vec<PgConnectOptions>,
    pub target: Target,
    /// The time for a connection to one of them.
    pub within: Duration,
}

impl Servers {
    /// Only a primary will do, whatever the address says. `within` applies unless the address has a time of its own.
    pub fn of(address: Address, within: Duration) -> Self {
        Self {
            // Poolers refuse start-up parameters that they do not know.
            all: address.servers.into_iter().map(|server| server.options.extra_float_digits(None)).collect(),
            target: if address.target == Target::Any { Target::Primary } else { address.target },
            within: address.connect_timeout.unwrap_or(within),
        }
    }

    /// The server, if there is no other.
    pub fn only(&self) -> Option<&PgConnectOptions> {
        self.all.first().filter(|_| self.all.len() == 1)
    }

    /// Tries each server once, and returns the first that will do with a connection to it. A refusal ends the search.
    pub async fn reach(&self) -> Result<(&PgConnectOptions, PgConnection), sqlx::Error> {
        let mut failures = Vec::new();
        for server in &self.all {
            let late = |_| Err(sqlx::Error::InvalidArgument("it did not answer in time".to_owned()));
            match tokio::time::timeout(self.within, Box::pin(connect(server, self.target))).await.unwrap_or_else(late) {
                Ok(connection) => return Ok((server, connection)),
                Err(error) if self.only().is_some() || is_refusal(&error) => return Err(error),
                Err(error) => failures.push(format!("{}: {error}", waybill_postgres::place(server))),
            }
        }
        Err(sqlx::Error::InvalidArgument(format!("no server is a running primary: {}", failures.join("; "))))
    }
}

async fn connect(server: &PgConnectOptions, target: Target) -> Result<PgConnection, sqlx::Error> {
    let mut connection = PgConnection::connect_with(server).await?;
    require(&mut connection, target).await?;
    Ok(connection)
}

/// Fails unless this connection's server is of the kind that is asked for. A primary cannot become a standby without
/// ending its sessions, so asking once is enough.
pub(crate) async fn require(connection: &mut PgConnection, target: Target) -> Result<(), sqlx::Error> {
    if target == Target::Any {
        return Ok(());
    }
    let state = connection.fetch_one(Target::QUESTION).await?;
    match target.objection(state.try_get(0)?, state.try_get(1)?) {
        Some(why) => Err(sqlx::Error::InvalidArgument(why.to_owned())),
        None => Ok(()),
    }
}

/// True if the login, the database's name or a certificate was refused, which waiting does not mend.
pub(crate) fn is_refusal(error: &sqlx::Error) -> bool {
    let code = error.as_database_error().and_then(sqlx::error::DatabaseError::code);
    waybill_postgres::is_tls_failure(error) || code.is_some_and(|code| code.starts_with("28") || code.starts_with("3D"))
}
