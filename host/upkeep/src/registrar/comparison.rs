//! Compares the versions that this host serves with the active versions in the database, after every scan.
//!
//! The two can differ although no file here has changed: another host has a different bundle, or the database has lost
//! a change in a failover. If the database allows it, this host's version becomes the active one. Otherwise the
//! difference is logged once.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt as _;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use tokio::time::Instant;
use uuid::Uuid;
use waybill_plugin::{Bundle, Destination, ServedDestination};
use waybill_rules::job::status::Role;
use waybill_store::hosts::HEARTBEAT;
use waybill_store::versions::{self, Mismatch, Occasion, ServedVersion, ServingHost};

use super::joining::with_only;
use super::{Registrar, RegistrarError};

/// A comparison that takes longer was held up by an outage of the database.
const LONGEST_COMPARISON: Duration = Duration::from_secs(5);
/// An edit takes two scans to be served on every host, so a difference that ends sooner is not logged.
const SCANS_BEFORE_A_WARNING: u32 = 3;

/// What the comparisons so far have found.
#[derive(Default)]
pub(super) struct Comparison {
    /// The destinations that were served at the last comparison.
    served: BTreeSet<Uuid>,
    /// Those that were served earlier, and are not now.
    withdrawn: BTreeSet<Uuid>,
    /// Since when the comparisons have succeeded without a break.
    connected_since: Option<Instant>,
    /// How each destination differs, and how many comparisons in a row have found that.
    differences: BTreeMap<Uuid, (String, u32)>,
}

impl Registrar {
    pub(super) async fn compare(&self, known: &mut Comparison) -> Result<(), RegistrarError> {
        let (began, connected_since) = (Instant::now(), known.connected_since.take());
        let others_have_reported =
            connected_since.is_some_and(|since| since.elapsed() > HEARTBEAT + LONGEST_COMPARISON);
        let occasion = if others_have_reported { Occasion::Comparison } else { Occasion::Reconnected };
        let (host, bundles) = (self.serving_host(), self.registry.bundles());
        let all: Vec<_> = bundles
            .iter()
            .flat_map(|bundle| bundle.destinations.iter().map(|one| served_version(bundle, one, occasion)))
            .collect();
        let served: BTreeSet<Uuid> = all.iter().map(|version| version.destination_id).collect();
        known.withdrawn.extend(known.served.difference(&served));
        // This is repeated at every comparison, because a restore can bring the host's earlier records back.
        let withdrawn: Vec<Uuid> = known.withdrawn.difference(&served).copied().collect();
        if !withdrawn.is_empty() {
            versions::withdraw(&self.pool, &host, &withdrawn).await?;
        }
        let returned: Vec<Uuid> = known.withdrawn.intersection(&served).copied().collect();
        if !returned.is_empty() {
            versions::audit_return(&self.pool, &host, &returned).await?;
            known.withdrawn.retain(|id| !served.contains(id));
        }
        let served_before = std::mem::replace(&mut known.served, served);
        if all.is_empty() {
            return Ok(());
        }
        let mismatches = versions::compare(&self.pool, &host, occasion, &all).await?;
        if began.elapsed() > LONGEST_COMPARISON {
            return Ok(());
        }
        let mut differences = BTreeMap::new();
        for mismatch in mismatches {
            let Some(served) = self.registry.find(mismatch.destination) else { continue };
            let Some(difference) = self.resolve_mismatch(&host, &served, mismatch, occasion).await? else { continue };
            let id = served.destination.id;
            let count = match known.differences.get(&id) {
                Some((same, count)) if *same == difference => count.saturating_add(1),
                _ if served_before.contains(&id) => 1,
                _ => SCANS_BEFORE_A_WARNING,
            };
            if count == SCANS_BEFORE_A_WARNING {
                tracing::warn!(
                    bundle = served.bundle.directory,
                    destination = served.destination.name,
                    difference,
                    "this host's bundle differs from the active one, whose schedules and rules still apply; give all \
                     hosts the same bundle"
                );
            }
            differences.insert(id, (difference, count));
        }
        known.differences = differences;
        known.connected_since = connected_since.or(Some(began));
        Ok(())
    }

    /// Writes what the database lacks and allows, and returns the difference that remains.
    async fn resolve_mismatch(
        &self,
        host: &ServingHost,
        served: &ServedDestination,
        mismatch: Mismatch,
        occasion: Occasion,
    ) -> Result<Option<String>, RegistrarError> {
        let ServedDestination { bundle, destination } = served;
        let mut difference = mismatch.difference;
        if self.pool.role() != Role::Recovery && mismatch.may_take_effect && !mismatch.is_active {
            let alone = with_only(bundle, |one| one.id == destination.id);
            let mut joined = self.join(alone.as_slice(), |_| occasion).await?;
            // Destinations that have swapped their names can only be written together.
            if joined.is_err() && bundle.destinations.len() > 1 {
                joined = self.join(&[Arc::clone(bundle)], |_| occasion).await?.or(joined);
            }
            match joined {
                Ok(_) => {
                    let why = if mismatch.is_recorded {
                        "no running host has the database's version, or it is an older one"
                    } else {
                        "the database had lost it, as after a restore or failover"
                    };
                    tracing::warn!(
                        bundle = bundle.directory,
                        destination = destination.name,
                        why,
                        "this host's bundle differed from the database, and was registered again"
                    );
                    return Ok(None);
                }
                Err(refusal) => difference = Some(refusal.fault.to_string()),
            }
        }
        if !mismatch.is_recorded {
            versions::record_served(&self.pool, host, &served_version(bundle, destination, occasion)).await?;
        }
        Ok(difference)
    }

    /// Returns why this host registers a newly loaded destination: the host is starting, the destination was edited, or
    /// it is unchanged. `suspended` is its previous version, if that is out of service.
    pub(super) fn occasion(&self, destination: &Destination, suspended: Option<&Arc<Destination>>) -> Occasion {
        let served = self.registry.find(destination.id).map(|served| served.destination);
        match served.as_ref().or(suspended) {
            // A dry run (`waybill config plan`) shows what a running host would do.
            None if self.pool.is_dry_run() => Occasion::Edit,
            None => Occasion::Start,
            Some(old) if old.version().digest == destination.version().digest => Occasion::Reconnected,
            Some(_) => Occasion::Edit,
        }
    }

    pub(super) fn serving_host(&self) -> ServingHost {
        static BOOT: LazyLock<Option<String>> =
            LazyLock::new(|| std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok());
        // Paths and host names can be equal on two machines. A directory that cannot be identified counts as this
        // host's alone.
        let directory = match (BOOT.as_ref(), std::fs::metadata(&self.partners)) {
            (Some(boot), Ok(directory)) => format!("{}:{}:{}", boot.trim(), directory.dev(), directory.ino()),
            _ => self.host.clone(),
        };
        ServingHost { id: self.host.clone(), directory }
    }
}

pub(super) fn served_version<'a>(
    bundle: &Bundle,
    destination: &'a Destination,
    occasion: Occasion,
) -> ServedVersion<'a> {
    let version = destination.version();
    ServedVersion {
        destination_id: destination.id,
        revision: i32::try_from(bundle.manifest.revision).unwrap_or(i32::MAX),
        digest: &version.digest,
        query_digest: &version.query_digest,
        parameters: &version.parameters,
        required_parameters: version.required_parameters.as_deref(),
        typed_parameters: &version.typed_parameters,
        receiver: destination.receiver(&bundle.manifest),
        description: &version.description,
        signed_by: version.signed.as_ref().map(|signed| signed.signers.as_slice()),
        signed_at: version.signed.as_ref().map(|signed| signed.copy.at.into()),
        schedules: &destination.rules.schedules,
        expected_files: version.expected_files.as_ref(),
        occasion,
    }
}
