//! A connection with a read-only transaction. It overrides every server default that could lose rows.
//!
//! The session runs in UTC. The server sends a `TIMESTAMP` as local time in the session's zone, which in other zones is
//! ambiguous for an hour each year. Also, many servers have no tables of named time zones.

use std::sync::Arc;

use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use waybill_rules::zone::Zone;

use super::address::Address;
use super::cluster::{Cluster, OFFLINE_MEMBER};
use super::login::{self, Connection};
use super::variables::Variables;
use super::wire::{Malformed, WireError};
use super::{failure, origin};
use crate::SourceError;
use crate::driver::{RowKeys, Settings};
use crate::origin::Origin;
use crate::query::{BoundQuery, is_time};

/// Notes are not warnings, no limit cuts a result or a `GROUP_CONCAT` short, and a division by zero gives a warning.
const SETTINGS: &str = "SET NAMES utf8mb4, time_zone = '+00:00', sql_notes = 0, sql_select_limit = 18446744073709551615, \
    group_concat_max_len = 16777216, sql_mode = CONCAT_WS(',', NULLIF(@@sql_mode, ''), 'ERROR_FOR_DIVISION_BY_ZERO'), \
    session_track_transaction_info = 'STATE'";

pub(super) struct Session {
    pub connection: Connection,
    pub origin: Origin,
    pub row_keys: RowKeys,
    /// The zone that the server gives to its other clients.
    own_zone: String,
    parameter_zone: Option<Zone>,
}

impl Session {
    pub async fn begin(query: &str, url: &str, settings: &Settings) -> Result<Self, SourceError> {
        let wrong = |why: String| SourceError::Address { query: query.to_owned(), why };
        let address = Address::parse(url).map_err(wrong)?;
        let tls = (address.tls.as_ref())
            .map(|tls| waybill_postgres::tls_client(tls.check, tls.authorities.as_deref(), tls.own.as_ref()))
            .transpose()
            .map_err(|error| wrong(format!("its certificates cannot be used: {error}")))?;
        let Ok(connected) = tokio::time::timeout(address.connect_within, login::connect(&address, tls)).await else {
            let why = format!("no answer within {} s", address.connect_within.as_secs());
            return Err(SourceError::Unreachable { query: query.to_owned(), at: address.place(), why });
        };
        let mut connection = connected.map_err(|error| failure::unconnected(query, address.place(), &error))?;
        let not_begun = |error| failure::not_begun(query, &error);
        let variables = Variables::read(&mut connection).await.map_err(not_begun)?;
        let (cluster, place) = (variables.cluster(), address.place());
        require_online(query, &place, cluster, &mut connection).await?;
        let origin = origin::read(&mut connection, &place, &variables).await.map_err(not_begun)?;
        let mut session = Self {
            connection,
            origin,
            row_keys: Arc::clone(&settings.row_keys),
            own_zone: String::new(),
            parameter_zone: address.parameter_zone,
        };
        session.start_transaction(settings, cluster).await.map_err(not_begun)?;
        // A member that has just left its group begins a transaction without catching up.
        require_online(query, &place, cluster, &mut session.connection).await?;
        Ok(session)
    }

    async fn start_transaction(&mut self, asked: &Settings, cluster: Option<Cluster>) -> Result<(), WireError> {
        let connection = &mut self.connection;
        let (variable, per_second) =
            if connection.is_mariadb { ("max_statement_time", 1) } else { ("max_execution_time", 1000) };
        let ask = format!(
            "SELECT IF(@@time_zone = 'SYSTEM', @@system_time_zone, @@time_zone), @@{variable} / {per_second} LIMIT 1"
        );
        let (mut rows, _) = connection.query(&ask).await?;
        let [zone, own_limit] = rows.pop().and_then(|row| <[String; 2]>::try_from(row).ok()).ok_or(Malformed)?;
        self.own_zone = zone;
        if asked.has_period {
            self.origin.open_writers.earliest_start = origin::oldest_writer(connection).await?;
        }

        let mut settings = SETTINGS.to_owned();
        if let Some(limit) = asked.time_limit() {
            // The server must wait for a slow builder, both within a result and between two queries.
            let seconds = limit.as_secs();
            settings.push_str(&format!(", net_write_timeout = {seconds}, wait_timeout = {seconds}"));
            // A shorter timeout that the operator has set for the database user is kept.
            if !own_limit.parse().is_ok_and(|own: f64| own > 0.0 && own < limit.as_secs_f64()) {
                settings.push_str(&format!(", {variable} = {}", seconds * per_second));
            }
        }
        connection.query(&settings).await?;
        // This also holds after a statement that would end the transaction.
        connection.query("SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ, READ ONLY").await?;
        if let Some(cluster) = cluster {
            connection.query(cluster.consistency()).await?;
        }
        let (_, started) = connection.query("START TRANSACTION WITH CONSISTENT SNAPSHOT").await?;
        if started.warnings > 0 || !started.transaction.is_some_and(|state| state.starts_with(b"T")) {
            return Err(WireError::Unsupported("it does not confirm one; connect without a proxy".to_owned()));
        }
        Ok(())
    }

    /// The values for the placeholders. The host's own times lose their offset, which MariaDB cannot read.
    pub fn values(&self, query: &str, bound: &BoundQuery) -> Result<Vec<String>, SourceError> {
        // A `DATETIME` column of such a server may hold either kind of time. The wrong one would lose rows unnoticed.
        if self.parameter_zone.is_none()
            && !self.is_in_utc()
            && let Some(name) = bound.names.iter().find(|name| is_time(name))
        {
            let why = format!(
                "the database's own time zone is {}, so the url must say in which zone :{name} is to be given; add parameter-zone=UTC if the query compares it with a TIMESTAMP column or with times in UTC, and otherwise the zone of the column's times, such as parameter-zone=Europe/Berlin",
                self.own_zone
            );
            return Err(SourceError::Address { query: query.to_owned(), why });
        }
        let zone = self.parameter_zone.clone().unwrap_or_default();
        let value = |(name, value): (&String, &String)| match OffsetDateTime::parse(value, &Rfc3339) {
            Ok(time) if is_time(name) => {
                let fraction =
                    if time.microsecond() > 0 { format!(".{:06}", time.microsecond()) } else { String::new() };
                format!("{}{fraction}", zone.at(time).strftime("%Y-%m-%d %H:%M:%S"))
            }
            Ok(_) | Err(_) => value.clone(),
        };
        Ok(bound.names.iter().zip(&bound.values).map(value).collect())
    }

    pub fn conventions(&self) -> String {
        let own = if self.is_in_utc() {
            String::new()
        } else {
            format!(", although the database's own is {}", self.own_zone)
        };
        let given =
            self.parameter_zone.as_ref().map(|zone| format!(", and gets the times of periods in {}", zone.name()));
        format!("the time zone UTC{own}{}", given.unwrap_or_default())
    }

    fn is_in_utc(&self) -> bool {
        ["UTC", "Etc/UTC", "+00:00"].iter().any(|name| name.eq_ignore_ascii_case(&self.own_zone))
    }
}

async fn require_online(
    query: &str,
    place: &str,
    cluster: Option<Cluster>,
    connection: &mut Connection,
) -> Result<(), SourceError> {
    let Some(cluster) = cluster else { return Ok(()) };
    if cluster.is_offline(connection).await.map_err(|error| failure::not_begun(query, &error))? {
        let why = OFFLINE_MEMBER.to_owned();
        return Err(SourceError::Unreachable { query: query.to_owned(), at: place.to_owned(), why });
    }
    Ok(())
}

impl Drop for Session {
    fn drop(&mut self) {
        self.connection.wire.quit();
    }
}
