//! Asks MySQL or MariaDB whether it is a replica, and how far replication has progressed.

use std::collections::BTreeMap;

use time::{Duration, OffsetDateTime};

use super::login::Connection;
use super::wire::{Malformed, WireError};
use crate::origin::{Origin, time_of};

const SYNTAX_ERROR: u16 = 1064;
/// A busy replica is often in the middle of a transaction, so it is asked this many times whether it has caught up.
const SAMPLES: usize = 40;
const BETWEEN_SAMPLES: std::time::Duration = std::time::Duration::from_millis(25);

/// Any user can read these. A server lists only those that it has.
const VARIABLES: &str = "SHOW VARIABLES WHERE Variable_name IN ('read_only', 'innodb_read_only', 'wsrep_on', \
    'wsrep_sync_wait', 'group_replication_group_name', 'group_replication_single_primary_mode', \
    'group_replication_consistency')";

/// These servers share no identifier with their replicas, so a database is known by its `place`.
pub(super) async fn read(connection: &mut Connection, place: &str) -> Result<Origin, WireError> {
    let (status, right, has_replicated) = if connection.is_mariadb {
        ("SHOW ALL SLAVES STATUS", "REPLICA MONITOR", "@@gtid_slave_pos <> ''")
    } else {
        ("SHOW REPLICA STATUS", "REPLICATION CLIENT", "TRUE")
    };
    let ask = format!(
        "SELECT DATABASE(), TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)), @@read_only OR {has_replicated}, NOT @@read_only LIMIT 1"
    );
    let row = connection.query(&ask).await?.0.pop().and_then(|row| <[String; 4]>::try_from(row).ok());
    let [database, now, may_be_replica, is_writable] = row.ok_or(Malformed)?;
    let mut origin = Origin::current(format!("the database {database} at {place}"), time_of(&now));
    if connection.is_login_cached {
        origin.doubts.push(
            "Its password works without TLS only while the server has it cached, and will be refused after the \
             server's next restart. Allow TLS in the url."
                .to_owned(),
        );
    }
    let variables = Variables(connection.query(VARIABLES).await?.0);
    origin.doubts.extend(variables.doubt_about_cluster());
    match channels(connection, status).await {
        Ok(all) => {
            if all.is_empty() && variables.is_read_only() && variables.cluster().is_none() {
                origin.doubts.push(
                    "Its server is read-only and shows no replication channel, so it may be a copy that lags, and rows \
                     may be missed. Read from the primary."
                        .to_owned(),
                );
            }
            origin.replayed_until = all.iter().filter_map(|channel| channel.replayed_until(origin.now)).min();
            // MariaDB reports no lag whenever it has applied what it has received, however much is still on its way.
            if connection.is_mariadb && !all.is_empty() {
                origin.doubts.push(
                    "It reads a MariaDB replica, which cannot tell whether it has received everything, so rows may be \
                     missed. Read from the primary, or give the query a row_key and no lower bound."
                        .to_owned(),
                );
            }
            let stopped = all.iter().find(|channel| is_writable == "1" && channel.field("Replica_IO_Running") != "Yes");
            origin.stalled = stopped.map(|channel| format!(
                "Its server is writable, and has a replication channel that is not running. If the server is now the primary, remove the channel with `{}`. Otherwise start it.",
                channel.removal(connection.is_mariadb)
            ));
        }
        Err(WireError::Server { .. }) => origin
            .doubts
            .extend((may_be_replica == "1" && variables.cluster().is_none()).then(|| {
            format!(
                "Its database user cannot see whether the server is a replica that lags, so rows may be missed. Run \
                 `GRANT {right} ON *.*` for that user."
            )
        })),
        Err(error) => return Err(error),
    }
    Ok(origin)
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

/// The names and values of [`VARIABLES`].
struct Variables(Vec<Vec<String>>);

/// The members of a cluster apply each other's changes with a delay, which no replication channel shows.
struct Cluster {
    name: &'static str,
    /// This member has every change that was committed before a query began.
    is_current: bool,
    remedy: &'static str,
}

impl Variables {
    fn get(&self, name: &str) -> &str {
        let found = self.0.iter().find(|row| row.first().is_some_and(|one| one == name));
        found.and_then(|row| row.get(1)).map_or("", String::as_str)
    }

    fn is_read_only(&self) -> bool {
        ["read_only", "innodb_read_only"].iter().any(|name| !matches!(self.get(name), "" | "OFF"))
    }

    fn cluster(&self) -> Option<Cluster> {
        if self.get("wsrep_on") == "ON" {
            let is_current = self.get("wsrep_sync_wait").parse::<u8>().is_ok_and(|waits| waits & 1 == 1);
            return Some(Cluster {
                name: "a Galera cluster",
                is_current,
                remedy: "Set wsrep_sync_wait = 1 on that server.",
            });
        }
        let is_only_primary = self.get("group_replication_single_primary_mode") == "ON" && !self.is_read_only();
        (!self.get("group_replication_group_name").is_empty()).then(|| Cluster {
            name: "a replication group",
            is_current: is_only_primary || matches!(self.get("group_replication_consistency"), "BEFORE" | "BEFORE_AND_AFTER"),
            remedy: "Read from the group's single primary, or set group_replication_consistency = 'BEFORE' on that server.",
        })
    }

    fn doubt_about_cluster(&self) -> Option<String> {
        let Cluster { name, remedy, .. } = self.cluster().filter(|cluster| !cluster.is_current)?;
        Some(format!("It reads a member of {name}, which may lag behind the others, so rows may be missed. {remedy}"))
    }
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
    fn a_member_of_a_cluster_is_in_doubt_unless_it_is_known_to_be_current() {
        let group = "group_replication_group_name=g group_replication_single_primary_mode";
        for (settings, is_in_doubt) in [
            ("wsrep_on=OFF wsrep_sync_wait=0 read_only=OFF".to_owned(), false),
            ("wsrep_on=ON wsrep_sync_wait=0".to_owned(), true),
            ("wsrep_on=ON wsrep_sync_wait=2".to_owned(), true),
            ("wsrep_on=ON wsrep_sync_wait=7".to_owned(), false),
            ("group_replication_group_name= group_replication_single_primary_mode=OFF".to_owned(), false),
            (format!("{group}=ON read_only=OFF"), false),
            (format!("{group}=ON read_only=ON group_replication_consistency=BEFORE_ON_PRIMARY_FAILOVER"), true),
            (format!("{group}=OFF read_only=OFF group_replication_consistency=EVENTUAL"), true),
            (format!("{group}=ON read_only=ON group_replication_consistency=BEFORE"), false),
        ] {
            let variables =
                Variables(settings.split(' ').map(|one| one.split('=').map(str::to_owned).collect()).collect());
            assert_eq!(variables.doubt_about_cluster().is_some(), is_in_doubt, "{settings}");
        }
    }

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
