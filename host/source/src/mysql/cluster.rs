//! Makes a member of a cluster show every change that the cluster has committed.
//!
//! Members apply each other's changes with a delay, which no replication channel shows. Nothing here needs a privilege.

use super::login::Connection;
use super::wire::WireError;

pub(crate) const OFFLINE_MEMBER: &str = "it is an offline member of a cluster";
const FUNCTION_REFUSED: u16 = 1123;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cluster {
    Galera,
    /// MySQL's Group Replication.
    Group,
}

impl Cluster {
    /// After this statement, a transaction of the session begins only when the member has caught up.
    pub const fn consistency(self) -> &'static str {
        match self {
            // A session with dirty reads never waits.
            Self::Galera => "SET SESSION wsrep_sync_wait = 1, wsrep_dirty_reads = OFF",
            Self::Group => "SET SESSION group_replication_consistency = 'BEFORE'",
        }
    }

    /// True if the member has left the cluster, is still joining it, or is cut off from its majority.
    pub async fn is_offline(self, connection: &mut Connection) -> Result<bool, WireError> {
        match self {
            Self::Galera => {
                let (status, _) = connection.query("SHOW STATUS LIKE 'wsrep_ready'").await?;
                Ok(status.iter().flatten().any(|value| value == "OFF"))
            }
            // The table of members needs a privilege. This function needs none, and works only on an online member.
            Self::Group => match connection.query("SELECT group_replication_get_write_concurrency()").await {
                Err(WireError::Server { code: FUNCTION_REFUSED, message, .. }) => Ok(message.contains("ONLINE")),
                // A proxy or a vendor may have removed the function, which says nothing about the member.
                Ok(_) | Err(WireError::Server { .. }) => Ok(false),
                Err(error) => Err(error),
            },
        }
    }
}
