//! The server's variables that say what role it has in replication.

use super::cluster::Cluster;
use super::login::Connection;
use super::wire::WireError;

/// Any user can read these. A server lists only those that it has.
const VARIABLES: &str = "SHOW VARIABLES WHERE Variable_name IN ('read_only', 'innodb_read_only', 'wsrep_on', \
    'wsrep_provider', 'group_replication_group_name', 'group_replication_consistency')";

/// The names and values of [`VARIABLES`].
pub(super) struct Variables(Vec<Vec<String>>);

impl Variables {
    pub async fn read(connection: &mut Connection) -> Result<Self, WireError> {
        Ok(Self(connection.query(VARIABLES).await?.0))
    }

    fn get(&self, name: &str) -> &str {
        let found = self.0.iter().find(|row| row.first().is_some_and(|one| one == name));
        found.and_then(|row| row.get(1)).map_or("", String::as_str)
    }

    /// MariaDB 12 has several words for a server that is read-only. In an expression, each of them counts as 0.
    pub fn is_read_only(&self) -> bool {
        ["read_only", "innodb_read_only"].iter().any(|name| !matches!(self.get(name), "" | "OFF"))
    }

    pub fn cluster(&self) -> Option<Cluster> {
        if self.get("wsrep_on") == "ON" && self.get("wsrep_provider") != "none" {
            return Some(Cluster::Galera);
        }
        let group = ["group_replication_group_name", "group_replication_consistency"];
        group.iter().all(|name| !self.get(name).is_empty()).then_some(Cluster::Group)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_variables_show_a_cluster_and_a_server_that_is_read_only() {
        for (settings, cluster, is_read_only) in [
            ("wsrep_on=OFF wsrep_provider=galera.so read_only=OFF innodb_read_only=OFF", None, false),
            ("wsrep_on=ON wsrep_provider=none read_only=NO_LOCK_NO_ADMIN", None, true),
            ("wsrep_on=ON wsrep_provider=galera.so", Some(Cluster::Galera), false),
            ("group_replication_group_name= group_replication_consistency=EVENTUAL innodb_read_only=ON", None, true),
            ("group_replication_group_name=g group_replication_consistency=EVENTUAL", Some(Cluster::Group), false),
        ] {
            let variables =
                Variables(settings.split(' ').map(|one| one.split('=').map(str::to_owned).collect()).collect());
            assert_eq!((variables.cluster(), variables.is_read_only()), (cluster, is_read_only), "{settings}");
        }
    }
}
