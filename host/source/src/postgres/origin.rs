//! Asks PostgreSQL which database it is, how far a standby has replayed, and which transactions are open.

use tokio_postgres::types::Type;
use tokio_postgres::{Client, Column, Error};
use waybill_rules::period_wait::OpenWriters;

use super::catalog::{first_row, visible_rows};
use crate::origin::{Origin, time_of};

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
/// A transaction gets an id when it first writes. Every database role can see these ids, but the start only of its own
/// transactions, unless it has `pg_read_all_stats`. Autovacuum has no role. The ids have 32 bits, and get their epoch
/// from the snapshot.
///
/// A standby knows the primary's transactions only from its snapshot, which shows the oldest one.
const WRITERS: &str = "
    WITH writer (id, began) AS (
        SELECT backend_xid, xact_start FROM pg_stat_activity
        WHERE datname = current_database() AND backend_xid IS NOT NULL AND usesysid IS NOT NULL
        UNION ALL
        SELECT transaction, unnest(ARRAY[prepared, NULL]) FROM pg_prepared_xacts WHERE database = current_database()
    ), running AS (
        SELECT txid_snapshot_xmin(seen) AS low, txid_snapshot_xmax(seen) AS high FROM txid_current_snapshot() AS seen
    ), undated (id) AS (
        SELECT low + ((id::text::bigint - low + 2147483648) & 4294967295) - 2147483648 FROM writer, running
        WHERE began IS NULL
        UNION ALL
        SELECT unnest(ARRAY[low, high - 1]) FROM running WHERE pg_is_in_recovery() AND low < high
    )
    SELECT (SELECT (extract(epoch FROM min(began)) * 1e6)::bigint FROM writer), min(id), max(id) FROM undated";

/// Leaves a transaction open, so that a pooler keeps the connection on this server until the snapshot is taken.
pub(super) async fn read(client: &Client, has_period: bool) -> Result<Origin, Error> {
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
        origin.late_rows.push(
            "Its database gets rows by logical replication, whose lag cannot be seen, so rows may be missed. Read from the publisher, or give the query a row_key and no lower bound.".to_owned(),
        );
        let [stalled] = first_row(client, STALLED).await?;
        origin.stalled = (!stalled.is_empty()).then(|| format!(
            "The subscription {stalled} of its database is not running, so files may lack rows. Fix it, and then send what is missing. If it is no longer needed, run `DROP SUBSCRIPTION {stalled}`."
        ));
    }
    if is_standby == "t" {
        match visible_rows::<2>(client, STANDBY).await?.pop() {
            Some([_, state]) if state == "streaming" => {}
            Some([_, state]) if state == "hidden" => origin.late_rows.push(
                "It reads a standby, and its database role cannot see whether the standby has caught up, so rows may \
                 be missed. Run `GRANT pg_read_all_stats` for that role on the primary."
                    .to_owned(),
            ),
            Some([replayed, _]) => origin.replayed_until = Some(time_of(&replayed)),
            None => origin.late_rows.push(
                "It reads a standby that does not report its replication progress, so rows may be missed. Read from \
                 the primary, or give the query a row_key and no lower bound."
                    .to_owned(),
            ),
        }
    }
    if has_period && let Some([start, lowest, highest]) = visible_rows::<3>(client, WRITERS).await?.pop() {
        origin.open_writers = OpenWriters {
            earliest_start: (!start.is_empty()).then(|| time_of(&start)),
            undated: lowest.parse().ok().zip(highest.parse().ok()).map(|(lowest, highest)| lowest..=highest),
        };
    }
    Ok(origin)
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
