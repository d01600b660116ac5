//! Asks MySQL or MariaDB whether it is a replica, how far replication has progressed, and which transactions are open.

use std::collections::BTreeMap;

use time::{Duration, OffsetDateTime};

use super::login::Connection;
use super::variables::Variables;
use super::wire::{Malformed, WireError};
use crate::origin::{Origin, time_of};

const SYNTAX_ERROR: u16 = 1064;
/// A busy replica is often in the middle of a transaction, so it is asked this many times whether it has caught up.
const SAMPLES: usize = 40;
const BETWEEN_SAMPLES: std::time::Duration = std::time::Duration::from_millis(25);

/// The server gives the start of a transaction in its system's zone, cut to seconds.
const OLDEST_WRITER: &str = "SELECT TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)) \
    - TIMESTAMPDIFF(MICROSECOND, MIN(trx_started), NOW(6)) \
    FROM information_schema.innodb_trx WHERE trx_rows_modified > 0 LIMIT 1";

/// These servers share no identifier with their replicas, so a database is known by its `place`.
pub(super) async fn read(connection: &mut Connection, place: &str, variables: &Variables) -> Result<Origin, WireError> {
    let (status, right, has_replicated) = if connection.is_mariadb {
        ("SHOW ALL SLAVES STATUS", "REPLICA MONITOR", "@@gtid_slave_pos <> ''")
    } else {
        ("SHOW REPLICA STATUS", "REPLICATION CLIENT", "TRUE")
    };
    let ask = format!(
        "SELECT DATABASE(), TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)), {has_replicated} LIMIT 1"
    );
    let row = connection.query(&ask).await?.0.pop().and_then(|row| <[String; 3]>::try_from(row).ok());
    let [database, now, has_replicated] = row.ok_or(Malformed)?;
    let (is_read_only, is_alone) = (variables.is_read_only(), variables.cluster().is_none());
    let mut origin = Origin::current(format!("the database {database} at {place}"), time_of(&now));
    if connection.is_login_cached {
        origin.doubts.push(
            "Its password works without TLS only while the server has it cached, and will be refused after the \
             server's next restart. Allow TLS in the url."
                .to_owned(),
        );
    }
    match channels(connection, status).await {
        Ok(all) => {
            if all.is_empty() && is_read_only && is_alone {
                origin.late_rows.push(
                    "Its server is read-only and shows no replication channel, so it may be a copy that lags, and rows \
                     may be missed. Read from the primary."
                        .to_owned(),
                );
            }
            origin.replayed_until = all.iter().filter_map(|channel| channel.replayed_until(origin.now)).min();
            // MariaDB reports no lag whenever it has applied what it has received, however much is still on its way.
            if connection.is_mariadb && !all.is_empty() {
                origin.late_rows.push(
                    "It reads a MariaDB replica, which cannot tell whether it has received everything, so rows may be \
                     missed. Read from the primary, or give the query a row_key and no lower bound."
                        .to_owned(),
                );
            }
            let stopped = all.iter().find(|channel| !is_read_only && channel.field("Replica_IO_Running") != "Yes");
            origin.stalled = stopped.map(|channel| format!(
                "Its server is writable, and has a replication channel that is not running. If the server is now the primary, remove the channel with `{}`. Otherwise start it.",
                channel.removal(connection.is_mariadb)
            ));
        }
        Err(WireError::Server { .. }) if is_alone && (is_read_only || has_replicated == "1") => {
            origin.late_rows.push(format!(
                "Its database user cannot see whether the server is a replica that lags, so rows may be missed. Run \
                 `GRANT {right} ON *.*` for that user."
            ));
        }
        Err(WireError::Server { .. }) => {}
        Err(error) => return Err(error),
    }
    Ok(origin)
}

/// When the oldest open transaction that has written something began. Only a user with `PROCESS` can see that.
///
/// It changes the session's time zone.
pub(super) async fn oldest_writer(connection: &mut Connection) -> Result<Option<OffsetDateTime>, WireError> {
    connection.query("SET time_zone = 'SYSTEM'").await?;
    match connection.query(OLDEST_WRITER).await {
        Ok((rows, _)) => Ok(rows.iter().flatten().find(|start| !start.is_empty()).map(|start| time_of(start))),
        Err(WireError::Server { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

async fn channels(connection: &mut Connection, status: &str) -> Result<Vec<Channel>, WireError> {
    let mut all = Vec::new();
    for _ in 0..SAMPLES {
        let (names, rows, _) = match connection.query_with_names(status).await {
            Err(WireError::Server { code: SYNTAX_ERROR, .. }) => {
                connection.query_with_names("SHOW SLAVE STATUS").await?
            }
            other => other?,
        };
        all = rows.into_iter().map(|row| Channel::of(&names, row)).collect();
        if !all.iter().any(Channel::is_receiving) {
            break;
        }
        tokio::time::sleep(BETWEEN_SAMPLES).await;
    }
    Ok(all)
}

/// One row of the replica's status, under the names that MySQL uses today.
struct Channel(BTreeMap<String, String>);

impl Channel {
    fn of(names: &[String], row: Vec<String>) -> Self {
        Self(names.iter().map(|name| name.replace("Master", "Source").replace("Slave", "Replica")).zip(row).collect())
    }

    fn field(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    /// The server measures its lag only on whole transactions. So 0 says nothing while one is still arriving.
    fn is_receiving(&self) -> bool {
        self.field("Seconds_Behind_Source") == "0"
            && self.field("Read_Source_Log_Pos") != self.field("Exec_Source_Log_Pos")
    }

    /// `None` if it is connected and has caught up. A stopped or receiving channel does not say how far it has come.
    fn replayed_until(&self, now: OffsetDateTime) -> Option<OffsetDateTime> {
        match (self.field("Replica_IO_Running"), self.field("Seconds_Behind_Source").parse::<u32>()) {
            ("Yes", Ok(0)) if !self.is_receiving() => None,
            ("Yes", Ok(seconds @ 1..)) => Some(now - Duration::seconds(i64::from(seconds) + 1)),
            _ => Some(OffsetDateTime::UNIX_EPOCH),
        }
    }

    fn removal(&self, is_mariadb: bool) -> String {
        let name = self.field(if is_mariadb { "Connection_name" } else { "Channel_Name" }).replace('\'', "''");
        match (is_mariadb, name.is_empty()) {
            (true, true) => "STOP SLAVE; RESET SLAVE ALL".to_owned(),
            (true, false) => format!("STOP SLAVE '{name}'; RESET SLAVE '{name}' ALL"),
            (false, _) => format!("STOP REPLICA FOR CHANNEL '{name}'; RESET REPLICA ALL FOR CHANNEL '{name}'"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_connected_replica_that_has_applied_everything_is_current() {
        let names = ["Slave_IO_Running", "Seconds_Behind_Source", "Read_Master_Log_Pos", "Exec_Source_Log_Pos"]
            .map(str::to_owned);
        for (row, until) in [
            (["Yes", "0", "9", "9"], None),
            (["Yes", "0", "9", "8"], Some(0)),
            (["Yes", "30", "9", "8"], Some(69)),
            (["Yes", "", "9", "9"], Some(0)),
            (["Connecting", "0", "9", "9"], Some(0)),
        ] {
            let found = Channel::of(&names, row.map(str::to_owned).into()).replayed_until(time_of("100000000"));
            assert_eq!(found.map(OffsetDateTime::unix_timestamp), until, "{row:?}");
        }
    }
}
