//! Says what would happen if the running hosts got another partners directory, and changes nothing.
//!
//! 1. The bundles are loaded as a host loads them.
//! 2. A registrar admits them, in a transaction that is rolled back. `runs` and `jobs` judge what was read inside it.
//! 3. With no lock held, `sources` has the queries checked, `rows` counts the rows that would be sent again, and
//!    `next_file` builds the next file.
//!
//! It never contacts a partner. It describes one moment, and jobs and rows go on changing.

mod differences;
mod dry_run;
mod jobs;
pub(crate) mod lines;
mod next_file;
mod report;
mod rows;
mod runs;
mod sources;
mod text;

use std::collections::BTreeMap;
use std::path::Path;

use waybill_plugin::{Plugins, ServedDestination};
use waybill_rules::ids::{DestinationId, TenantId};
use waybill_store::Pool;
use waybill_store::active_versions::{self, ActiveVersion};
use waybill_upkeep::Proposal;

use self::dry_run::DryRun;
use self::report::{Action, DestinationPlan};
pub use self::report::{Level, Plan};
use self::sources::Sources;
use crate::error::OperationError;

pub struct PlanRequest<'a> {
    pub proposed: &'a Path,
    /// The directory that hosts read now, if it is at hand. The database has neither queries nor plugins.
    pub in_force: Option<&'a Path>,
    pub reads_sources: bool,
    pub shows_content: bool,
    /// Parameters for the next files, besides those of their schedules.
    pub scope: BTreeMap<String, String>,
}

/// One destination that would be added or changed.
struct Change<'a> {
    new: &'a ServedDestination,
    /// What the database has of it now.
    before: Option<&'a ActiveVersion>,
    /// The active version, if its files are available.
    old: Option<&'a ServedDestination>,
}

/// The pool must be a worker's.
pub async fn plan(pool: &Pool, plugins: &Plugins, request: &PlanRequest<'_>) -> Result<Plan, OperationError> {
    let plugins = plugins.for_database(waybill_upkeep::database_facts(pool).await?);
    let proposal = Proposal::load(&plugins, request.proposed).await?;
    let known: BTreeMap<_, _> = active_versions::list(pool, None).await?.into_iter().map(|one| (one.id, one)).collect();
    let is_active = |one: &ServedDestination| known.get(&one.destination.id).is_some_and(|known| is_same(known, one));
    let is_dropped = |id| known.get(&id).is_some_and(|known| known.is_served.is_none());
    let differing = proposal.destinations().filter(|one| !is_active(one) || is_dropped(one.destination.id));
    let differing: Vec<_> = differing.map(|one| one.destination.id).collect();
    let tried = Box::pin(DryRun::of(pool, &proposal, &differing)).await?;

    let mut old = BTreeMap::new();
    if let Some(directory) = request.in_force.filter(|_| !differing.is_empty()) {
        let present = Proposal::load(&plugins, directory).await?;
        old.extend(present.destinations().filter(is_active).map(|one| (one.destination.id, one)));
    }
    let mut plan = Plan { refusals: tried.refusals.clone(), destinations: Vec::new(), unchanged: 0 };
    let mut sources = Sources::new(pool, request, &tried);
    for new in &tried.served {
        let id = new.destination.id;
        if !differing.contains(&id) {
            plan.unchanged += 1;
            continue;
        }
        let change = Change { new, before: known.get(&id), old: old.get(&id) };
        let mut own = differences::describe(&change);
        // Under signing, a lower revision becomes active like any other change.
        if plugins.signature_policy().is_some() || !differences::is_older(&change, &mut own) {
            runs::compare(&tried, &mut own);
            jobs::compare(&change, &tried, &mut own);
            rows::compare(&change, &tried, &mut own)?;
            Box::pin(sources.read(&change, &mut own)).await?;
        }
        plan.destinations.push(own);
    }
    let in_use = known.values().filter(|one| one.enabled || one.is_served == Some(true));
    for gone in in_use.filter(|one| !proposal.may_have(one)) {
        let mut own = DestinationPlan::new(
            Action::Remove,
            DestinationId(gone.id),
            TenantId(gone.tenant),
            &gone.partner,
            &gone.name,
        );
        jobs::of_removal(gone, &mut own);
        plan.destinations.push(own);
    }
    Ok(plan)
}

fn is_same(known: &ActiveVersion, served: &ServedDestination) -> bool {
    let (manifest, version) = (&served.bundle.manifest, served.destination.version());
    known.digest.as_ref() == Some(&version.digest)
        && known.name == served.destination.name
        && i64::from(known.revision) == i64::from(manifest.revision)
        && serde_json::to_value(served.destination.revision_digests(manifest))
            .is_ok_and(|own| waybill_store::differing_digests(&known.digests, &own).is_empty())
}
