//! Leaves a job to another host if this host's copy of the bundle is not the right one for it.
//!
//! Hosts can serve different versions of a bundle. To build a job, a host needs the `row_key`, the receiver and the
//! protection (encryption and signing) of the active version. For a scheduled job, it also needs the job's queries and
//! its schedule. Where signatures are required, it needs the newest signed copy.

use std::time::Duration;

use uuid::Uuid;
use waybill_bundle::Protection;
use waybill_bundle::signatures::SignedCopy;
use waybill_plugin::ServedDestination;
use waybill_rules::policy::DestinationRules;
use waybill_rules::schedule::PERIOD;
use waybill_store::{PolicyFacts, Pool, StoreError, scheduled_jobs, signed_bundles};

/// How long a job waits if no running host has its queries. An approval or a changed bundle wakes it earlier.
const WAIT_FOR_A_HOST: Duration = Duration::from_secs(15);

/// Which host should handle a job.
pub(crate) enum HostChoice {
    /// This host. A scheduled job comes with rules that also allow the parameters that its schedule gave it.
    Here(Option<Box<DestinationRules>>),
    /// Another host. The wake-up is handed back for this long.
    Elsewhere(Duration),
}

/// Decides whether this host may handle the job. This comes before policy, because the rules of another version of the
/// bundle might reject the job. It reads the database only for a signed bundle, or a job with a period.
pub(crate) async fn choose_host(
    pool: &Pool,
    job: Uuid,
    facts: &PolicyFacts,
    served: Option<&ServedDestination>,
) -> Result<HostChoice, StoreError> {
    if let Some(served) = served
        && is_outdated(pool, served).await?
    {
        tracing::debug!(%job, "the job is left to a host with the newest signed bundle");
        return Ok(HostChoice::Elsewhere(soon()));
    }
    if facts.conditions.awaited_pieces().is_some() {
        return Ok(HostChoice::Here(None));
    }
    let version = served.map(|one| one.destination.version());
    let is_misdirected = version.is_some_and(|own| facts.conditions.keyed.misdirected_versions.contains(&own.digest));
    if is_misdirected && facts.conditions.too_late().is_none() {
        tracing::debug!(%job, "the job is left to a host with the destination's current address");
        return Ok(HostChoice::Elsewhere(soon()));
    }
    let is_unprotected = version.is_some_and(|own| facts.conditions.keyed.unprotected_versions.contains(&own.digest));
    if is_unprotected && facts.conditions.too_late().is_none() {
        tracing::debug!(%job, "the job is left to a host that provides the required encryption or signature");
        return Ok(HostChoice::Elsewhere(soon()));
    }
    // A kept file needs no query, and the job's scope was checked before the file was built.
    if let Some(served) = served.filter(|_| facts.conditions.fixed_file().is_some()) {
        return Ok(HostChoice::Here(Some(Box::new(DestinationRules {
            scope: None,
            ..served.destination.rules.clone()
        }))));
    }
    let has_other_keys = version.is_some_and(|own| !facts.conditions.keyed.are_met_by(&own.rows, &own.query_digest));
    if has_other_keys && facts.conditions.too_late().is_none() {
        tracing::debug!(%job, "the job is left to a host with the current row_key");
        return Ok(HostChoice::Elsewhere(soon()));
    }
    if served.is_some_and(|own| lacks_protection(own, facts)) && facts.conditions.too_late().is_none() {
        tracing::debug!(%job, "the job is left to a host with the current encryption and signing settings");
        return Ok(HostChoice::Elsewhere(soon()));
    }
    let has_period = PERIOD.iter().any(|bound| facts.scope.get(bound).is_some());
    // Policy ends a job that is too late, whatever its queries are.
    let Some(ServedDestination { destination, .. }) =
        served.filter(|_| has_period && facts.conditions.too_late().is_none())
    else {
        return Ok(HostChoice::Here(None));
    };
    let Some(bound) = scheduled_jobs::bound_queries(pool, job).await? else { return Ok(HostChoice::Here(None)) };
    let has_queries = bound.digest.as_ref() == Some(&destination.version().query_digest);
    // Any host with the right queries may run the remaining jobs of a removed schedule.
    let knows_schedule =
        bound.schedule.is_none_or(|name| destination.rules.schedules.iter().any(|own| own.name == name));
    if has_queries && knows_schedule {
        let mut rules = destination.rules.clone();
        if let Some(allowed) = &mut rules.scope {
            allowed.extend(bound.scope_keys);
        }
        return Ok(HostChoice::Here(Some(Box::new(rules))));
    }
    tracing::debug!(%job, has_queries, knows_schedule, "the scheduled job is left to a host with its bundle");
    Ok(HostChoice::Elsewhere(if bound.are_served { soon() } else { WAIT_FOR_A_HOST }))
}

/// True if another host has accepted a newer signed copy. The registrar finds that out only at its next scan.
async fn is_outdated(pool: &Pool, ServedDestination { bundle, .. }: &ServedDestination) -> Result<bool, StoreError> {
    let Some(own) = bundle.signed() else { return Ok(false) };
    let newest = signed_bundles::newest(pool, Some(&bundle.partner)).await?.pop();
    Ok(newest.is_some_and(|one| own.copy.outdated_by(&SignedCopy { at: one.at.0, list: one.list }).is_some()))
}

/// True if this host's bundle lacks encryption or signing that the active version has. Unlike the database's check,
/// this also compares the encryption of single members of a set.
fn lacks_protection(ServedDestination { bundle, destination }: &ServedDestination, facts: &PolicyFacts) -> bool {
    // The database enforces approvals for every host.
    let own = Protection { approval: true, ..destination.protection(&bundle.manifest) };
    !Protection::from_stored(&facts.rules).beyond(&own).is_empty()
}

/// The wait varies, so that this host does not get the wake-up before the right one every time.
fn soon() -> Duration {
    Duration::from_millis(rand::random_range(500..2500))
}
