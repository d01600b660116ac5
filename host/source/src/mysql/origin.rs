//! Asks MySQL or MariaDB whether it is a replica, and how far that has come.

use time::{Duration, OffsetDateTime};

use super::login::Connection;
use super::wire::{Malformed, WireError};
use crate::origin::{Origin, time_of};

const SYNTAX_ERROR: u16 = 1064;

/// These servers share no identifier with their replicas, so a database is known by its `place`.
pub(super) async fn read(connection: &mut Connection, place: &str) -> Result<Origin, WireError> {
    let (status, right, has_replicated) = if connection.is_mariadb {
        ("SHOW ALL SLAVES STATUS", "REPLICA MONITOR", "@@gtid_slave_pos <> ''")
    } else {
        ("SHOW REPLICA STATUS", "REPLICATION CLIENT", "TRUE")
    };
    let ask = format!(
        "SELECT DATABASE(), TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)), @@read_only OR {has_replicated} LIMIT 1"
    );
    let row = connection.query(&ask).await?.0.pop().and_then(|row| <[String; 3]>::try_from(row).ok());
    let [database, now, may_be_replica] = row.ok_or(Malformed)?;
    let mut origin = Origin::current(format!("the database {database} at {place}"), time_of(&now));
    if connection.is_login_cached {
        origin.doubts.push("Its login works without TLS only while the server remembers it, and will be refused after the server's next restart. Allow TLS in the url.".to_owned());
    }
    let channels = match connection.query_with_names(status).await {
        Err(WireError::Server { code: SYNTAX_ERROR, .. }) => connection.query_with_names("SHOW SLAVE STATUS").await,
        other => other,
    };
    match channels {
        Ok((names, rows, _)) => origin.replayed_until = rows.iter().filter_map(|row| replayed_until(&names, row, origin.now)).min(),
        Err(WireError::Server { .. }) => origin.doubts.extend((may_be_replica == "1").then(|| {
            format!("Its login cannot see whether the server is a replica that lags, so rows may be missed. Run `GRANT {right} ON *.*` for that login.")
        })),
        Err(error) => return Err(error),
    }
    Ok(origin)
}

/// `None` for a channel that is connected and has caught up. A stopped one does not say since when.
fn replayed_until(names: &[String], row: &[String], now: OffsetDateTime) -> Option<OffsetDateTime> {
    let field = |wanted: &str| {
        let is_it = |name: &String| name.replace("Master", "Source").replace("Slave", "Replica") == wanted;
        names.iter().zip(row).find(|(name, _)| is_it(name)).map_or("", |(_, value)| value.as_str())
    };
    let has_applied_all = field("Read_Source_Log_Pos") == field("Exec_Source_Log_Pos");
    match (field("Replica_IO_Running"), field("Seconds_Behind_Source").parse::<u32>()) {
        ("Yes", Ok(0)) if has_applied_all => None,
        ("Yes", Ok(seconds)) => Some(now - Duration::seconds(i64::from(seconds) + 1)),
        _ => Some(OffsetDateTime::UNIX_EPOCH),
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
            (["Yes", "0", "9", "8"], Some(99)),
            (["Yes", "30", "9", "8"], Some(69)),
            (["Yes", "", "9", "9"], Some(0)),
            (["Connecting", "0", "9", "9"], Some(0)),
        ] {
            let found = replayed_until(&names, &row.map(str::to_owned), time_of("100000000"));
            assert_eq!(found.map(OffsetDateTime::unix_timestamp), until, "{row:?}");
        }
    }
}
