//! The destinations whose changed settings a running host refuses, as the hosts' heartbeats report them.

use std::collections::HashSet;

use uuid::Uuid;
use waybill_store::hosts::{self, Host, HostRole};
use waybill_store::{Pool, StoreError, obstacles};

pub(crate) struct RefusedChanges {
    refused: HashSet<Uuid>,
    served: HashSet<Uuid>,
    /// The destinations that a host serves although it refuses their files.
    served_as_before: HashSet<Uuid>,
}

impl RefusedChanges {
    pub async fn read(pool: &Pool) -> Result<Self, StoreError> {
        let mut changes = Self::of(&hosts::list(pool).await?);
        let still_served: Vec<_> = changes.refused.intersection(&changes.served).copied().collect();
        let found = obstacles::of_each(pool, &still_served).await?;
        changes.served.retain(|id| found.get(id).is_none_or(|one| one.missing_protection.is_empty()));
        Ok(changes)
    }

    pub fn of(hosts: &[Host]) -> Self {
        let workers = || hosts.iter().filter(|host| host.runs(HostRole::Worker));
        let served_as_before = workers()
            .flat_map(|host| host.report.refused_destinations.values().flatten().filter(|id| host.serves.contains(id)));
        Self {
            served_as_before: served_as_before.copied().collect(),
            refused: workers().flat_map(|host| host.report.refused_destinations.values().flatten()).copied().collect(),
            served: workers().flat_map(|host| host.serves.iter()).copied().collect(),
        }
    }

    /// True if a change is refused, and no host goes on with the previous version.
    pub fn jobs_wait(&self, destination: Uuid) -> bool {
        self.refused.contains(&destination) && !self.served.contains(&destination)
    }

    /// True if the hosts that refuse the destination's bundle do not serve it, but others do.
    pub fn is_left_to_others(&self, destination: Uuid) -> bool {
        self.refused.contains(&destination)
            && self.served.contains(&destination)
            && !self.served_as_before.contains(&destination)
    }

    /// It leaves out the host's reason, which can quote the settings of other tenants.
    pub fn in_words(&self, destination: Uuid) -> Option<&'static str> {
        (self.refused.contains(&destination) && !self.is_left_to_others(destination)).then_some(
            if self.jobs_wait(destination) {
                "hosts refuse its bundle, and its jobs wait until that is fixed"
            } else {
                "its changed settings have an error, and files are still sent with the previous ones"
            },
        )
    }
}
