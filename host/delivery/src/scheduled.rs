//! Keeps a worker from building a scheduled job unless its bundle has the job's queries and knows its schedule.

use std::time::Duration;

use uuid::Uuid;
use waybill_plugin::{Served, version_of};
use waybill_rules::policy::DestinationRules;
use waybill_rules::schedule::PERIOD;
use waybill_store::{PolicyFacts, Pool, StoreError, scheduled_jobs};

/// An approval or a changed bundle wakes the job, so this only matters for a host that starts.
const UNTIL_A_HOST_HAS_THEM: Duration = Duration::from_secs(15);

/// Whether this host may put a job before policy.
pub(crate) enum Admission {
    /// For a scheduled job, with rules that allow the parameters that its schedule gave it.
    Here(Option<Box<DestinationRules>>),
    /// The job is for another host, and is handed back for this long.
    Elsewhere(Duration),
}

/// This is asked before policy, because the rules of another version of the bundle might reject the job. A job without a
/// period costs no statement.
pub(crate) async fn admit(
    pool: &Pool,
    job: Uuid,
    facts: &PolicyFacts,
    served: Option<&Served>,
) -> Result<Admission, StoreError> {
    let has_period = PERIOD.iter().any(|bound| facts.scope.get(bound).is_some());
    // Policy ends a job that is too late, whatever its queries are.
    let Some(Served { destination, .. }) = served.filter(|_| has_period && facts.conditions.too_late().is_none())
    else {
        return Ok(Admission::Here(None));
    };
    let Some(bound) = scheduled_jobs::bound_queries(pool, job).await? else { return Ok(Admission::Here(None)) };
    let has_queries = bound.digest.as_ref() == Some(&version_of(destination).query_digest);
    // The last jobs of a removed schedule are for any host with their queries.
    let knows_schedule =
        bound.schedule.is_none_or(|name| destination.rules.schedules.iter().any(|own| own.name == name));
    if has_queries && knows_schedule {
        let mut rules = destination.rules.clone();
        if let Some(allowed) = &mut rules.scope {
            allowed.extend(bound.scope_keys);
        }
        return Ok(Admission::Here(Some(Box::new(rules))));
    }
    tracing::debug!(%job, has_queries, knows_schedule, "the scheduled job is left to a host with its bundle");
    // The wait varies, so that this host does not get the wake-up before the right one every time.
    let after =
        if bound.are_served { Duration::from_millis(rand::random_range(500..2500)) } else { UNTIL_A_HOST_HAS_THEM };
    Ok(Admission::Elsewhere(after))
}
