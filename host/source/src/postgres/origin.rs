//! Asks PostgreSQL which database it is, how far a standby has replayed, and whether times may be compared in a wrong zone.

use tokio_postgres::types::Type;
use tokio_postgres::{Client, Column, Error, SimpleQueryMessage};

use crate::origin::{Origin, time_of};
use crate::query::{BoundQuery, is_in_word, is_time};

const SERVER: &str =
    "SELECT current_database(), (extract(epoch FROM clock_timestamp()) * 1e6)::bigint, pg_is_in_recovery()";
/// Every database role can see whether a WAL receiver runs. Only some can see whether it is connected, and what the primary
/// has written.
const STANDBY: &str = "SELECT (extract(epoch FROM pg_last_xact_replay_timestamp()) * 1e6)::bigint, \
    (SELECT CASE WHEN pg_last_wal_replay_lsn() < greatest(pg_last_wal_receive_lsn(), latest_end_lsn) THEN 'behind' \
                 ELSE coalesce(status, 'hidden') END FROM pg_stat_wal_receiver)";
const CLUSTER: &str = "system_identifier, EXISTS (SELECT FROM pg_subscription_rel) FROM pg_control_system()";
/// Every database role can see whether a subscription has a worker. No role can see its publisher's position from here.
const STALLED: &str = "SELECT min(quote_ident(subname)) FROM pg_stat_subscription \
    WHERE pid IS NULL AND subid IN (SELECT srsubid FROM pg_subscription_rel) AND NOT pg_is_in_recovery()";
/// Preparing the query has locked its tables.
const WITHOUT_ZONE: &str = "SELECT string_agg(DISTINCT attname, ' '), current_setting('timezone') FROM pg_locks JOIN pg_attribute ON attrelid = relation \
    WHERE pid = pg_backend_pid() AND atttypid = 'timestamp'::regtype \
      AND (SELECT NOT ARRAY[setting, reset_val] <@ '{UTC,Etc/UTC,GMT}' FROM pg_settings WHERE name = 'TimeZone')";
const ROW_SECURITY: &str = "SELECT string_agg(DISTINCT relation::regclass::text, ', '), current_user FROM pg_locks \
    WHERE CASE WHEN pid = pg_backend_pid() THEN row_security_active(relation) END";

/// Leaves a transaction open, so that a pooler keeps the connection on this server until the snapshot is taken.
pub(super) async fn read(client: &Client) -> Result<Origin, Error> {
    // A standby has the system identifier of its primary.
    let [database, now, is_standby, system, is_subscriber] =
        match first_row(client, &format!("BEGIN READ ONLY; {SERVER}, {CLUSTER}")).await {
            Err(error) if error.as_db_error().is_some() => {
                first_row(client, &format!("ROLLBACK; BEGIN READ ONLY; {SERVER}")).await?
            }
            other => other?,
        };
    let mut origin =
        Origin::current(format!("the database {database} of the PostgreSQL cluster {system}"), time_of(&now));
    if is_subscriber == "t" {
        origin.doubts.push(
            "Its database gets rows by logical replication, whose lag cannot be seen, so rows may be missed. Read from the publisher, or use :delivered_until with a balance.".to_owned(),
        );
        let [stalled] = first_row(client, STALLED).await?;
        origin.stalled = (!stalled.is_empty()).then(|| format!(
            "The subscription {stalled} of its database is not running, so files may lack rows. Fix it, and then send what is missing. If it is no longer needed, run `DROP SUBSCRIPTION {stalled}`."
        ));
    }
    if is_standby == "t" {
        match first_row(client, STANDBY).await {
            Ok([_, state]) if state == "streaming" => {}
            Ok([_, state]) if state == "hidden" => origin.doubts.push(
                "It reads a standby, and its database role cannot see whether the standby has caught up, so rows may \
                 be missed. Run `GRANT pg_read_all_stats` for that role on the primary."
                    .to_owned(),
            ),
            Ok([replayed, _]) => origin.replayed_until = Some(time_of(&replayed)),
            Err(error) if error.as_db_error().is_some() => origin.doubts.push(
                "It reads a standby that does not report its replication progress, so rows may be missed. Read from \
                 the primary, or give the query a lookback that is longer than any lag."
                    .to_owned(),
            ),
            Err(error) => return Err(error),
        }
    }
    Ok(origin)
}

/// A warning if a prepared query seems to compare one of the host's times with a column that has no zone.
pub(super) async fn warning_about_zone(client: &Client, bound: &BoundQuery) -> Result<Option<String>, Error> {
    let sql = bound.sql.to_lowercase();
    if !bound.names.iter().any(|name| is_time(name)) || sql.contains("at time zone") {
        return Ok(None);
    }
    let [columns, zone] = from_catalog(client, WITHOUT_ZONE).await?;
    let compared: Vec<_> = sql.split(|one| !is_in_word(one)).skip_while(|word| *word != "where").collect();
    Ok(columns.split_whitespace().find(|name| compared.contains(&name.to_lowercase().as_str())).map(|name| {
        format!(
            "Its column {name} has no time zone, and is compared as a time in {zone}. If it contains times in another \
             zone, rows are missed. Name its zone in the query, as in `{name} AT TIME ZONE 'UTC'`."
        )
    }))
}

/// A note if a policy can hide rows of the tables that the transaction has prepared queries for.
pub(super) async fn row_security(client: &Client) -> Result<Option<String>, Error> {
    let [tables, role] = from_catalog(client, ROW_SECURITY).await?;
    Ok((!tables.is_empty()).then(|| {
        format!(
            "Row-level security on {tables} applies to the database role {role}. Rows that it hides are neither sent \
             nor reported, so make sure that a policy lets this role read all of the partner's rows."
        )
    }))
}

/// The values are empty if the role may not read that part of the catalog.
async fn from_catalog(client: &Client, sql: &str) -> Result<[String; 2], Error> {
    match first_row(client, &format!("SAVEPOINT catalog; {sql}; RELEASE catalog")).await {
        Ok(row) => Ok(row),
        Err(_) => client.batch_execute("ROLLBACK TO catalog; RELEASE catalog").await.map(|()| Default::default()),
    }
}

/// Types that spell each value alike have the same name here.
pub(super) fn spelling(column: &Column) -> String {
    match (column.type_(), column.type_modifier() - 4) {
        (&Type::INT2 | &Type::INT4 | &Type::INT8, _) => "integer".to_owned(),
        (&Type::VARCHAR | &Type::NAME, _) => "text".to_owned(),
        (&Type::BPCHAR, length @ 0..) => format!("char({length})"),
        (&Type::NUMERIC, digits @ 0..) => format!("numeric with {} decimals", digits & 0x7ff),
        (other, _) => other.name().to_owned(),
    }
}

/// A null is an empty text.
async fn first_row<const N: usize>(client: &Client, sql: &str) -> Result<[String; N], Error> {
    let answers = client.simple_query(sql).await?;
    let row = answers.iter().find_map(|one| if let SimpleQueryMessage::Row(row) = one { Some(row) } else { None });
    Ok(std::array::from_fn(|at| row.and_then(|row| row.try_get(at).ok()?).unwrap_or_default().to_owned()))
}
