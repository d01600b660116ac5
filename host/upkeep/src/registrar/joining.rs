//! Registers ("joins") a bundle's destinations in the database, and explains why the database refuses one.

use std::collections::BTreeMap;
use std::sync::Arc;

use uuid::Uuid;
use waybill_bundle::{BundleFault, Manifest, Protection};
use waybill_plugin::{Bundle, Destination};
use waybill_rules::answers::AnswerRules;
use waybill_rules::counting::Counting;
use waybill_rules::job::status::Role;
use waybill_rules::keeping::KeepingRules;
use waybill_store::{JoinOutcome, JoinedDestination, Pool, PresentedVersion, StoreError};

/// The bundle with only the wanted destinations, if it has any.
pub(super) fn with_only(bundle: &Arc<Bundle>, is_wanted: impl Fn(&Arc<Destination>) -> bool) -> Option<Arc<Bundle>> {
    let mut part = Arc::clone(bundle);
    if !bundle.destinations.iter().all(&is_wanted) {
        Arc::make_mut(&mut part).destinations.retain(is_wanted);
    }
    (!part.destinations.is_empty()).then_some(part)
}

/// Converts a destination into the values of its row.
pub(super) fn destination_row(bundle: &Bundle, destination: &Destination) -> serde_json::Result<JoinedDestination> {
    let mut manifest = serde_json::to_value(&bundle.manifest)?;
    // The number of digits is stored too, so that the database and a host without the bundle know which serial numbers
    // fit.
    if let Some((members, digits)) = manifest.as_object_mut().zip(destination.version().serial_digits) {
        members.insert("serial_digits".to_owned(), digits.into());
    }
    let (mut rules, keeping) = (serde_json::to_value(&destination.rules)?, destination.version().keeping);
    if let Some(rules) = rules.as_object_mut().filter(|_| keeping != KeepingRules::default()) {
        rules.insert("keeping".to_owned(), serde_json::to_value(keeping)?);
    }
    let protection = destination.protection(&bundle.manifest);
    if let Some(rules) = rules.as_object_mut().filter(|_| protection != Protection::default()) {
        rules.insert("protection".to_owned(), serde_json::to_value(protection)?);
    }
    let rows = &destination.version().rows;
    if let Some(rules) = rules.as_object_mut().filter(|_| !rows.queries.is_empty()) {
        rules.insert("rows".to_owned(), serde_json::to_value(rows)?);
    }
    if let Some((rules, answers)) = rules.as_object_mut().zip(AnswerRules::to_stored(destination.answer_rules())?) {
        rules.insert("answers".to_owned(), answers);
    }
    let counting = destination.version().counting;
    if let Some(rules) = rules.as_object_mut().filter(|_| counting != Counting::default()) {
        rules.insert("counting".to_owned(), serde_json::to_value(counting)?);
    }
    if let Some((rules, calendar)) = rules.as_object_mut().zip(destination.version().calendar.as_ref()) {
        rules.insert("calendar".to_owned(), serde_json::to_value(calendar)?);
    }
    Ok(JoinedDestination {
        id: destination.id,
        tenant: destination.tenant,
        name: destination.name.clone(),
        partner: bundle.partner.clone(),
        revision: i32::try_from(bundle.manifest.revision).unwrap_or(i32::MAX),
        manifest,
        contract: serde_json::to_value(&bundle.manifest.contract)?,
        rules,
        digests: serde_json::to_value(destination.revision_digests(&bundle.manifest))?,
        endpoint: destination.name_space(),
    })
}

/// Writes the destinations. A host without a worker may not write them, and only works out what the result would be.
pub(super) async fn join(
    pool: &Pool,
    all: &[JoinedDestination],
    presented: &BTreeMap<Uuid, PresentedVersion<'_>>,
) -> Result<Vec<(Uuid, JoinOutcome)>, StoreError> {
    if pool.role() != Role::Recovery {
        let (answers, changes) = waybill_store::upsert_destinations(pool, all, presented).await?;
        for change in changes {
            let destination = all.iter().find(|one| one.id == change.destination).map(|one| one.name.as_str());
            if let Some(changes) = change.changes {
                tracing::info!(destination, changes, "a change to the destination is now active");
            }
            for schedule in change.removed_schedules {
                tracing::warn!(
                    destination,
                    schedule,
                    "the schedule was removed; if it is added again, its next period starts where the last one ended"
                );
            }
        }
        return Ok(answers);
    }
    let known = waybill_store::all_destinations(pool).await?;
    let compare = |new: &JoinedDestination| {
        let Some(old) = known.iter().find(|old| old.id == new.id) else { return JoinOutcome::Joined };
        let differ = waybill_store::differing_digests(&old.digests, &new.digests);
        if old.tenant != new.tenant || old.partner != new.partner {
            JoinOutcome::Foreign
        } else if new.revision == 0 {
            JoinOutcome::Joined
        } else if old.revision > new.revision {
            JoinOutcome::Older { active: old.revision }
        } else if old.revision == new.revision && !differ.is_empty() {
            JoinOutcome::SameRevision { differ }
        } else {
            JoinOutcome::Joined
        }
    };
    Ok(all.iter().map(|new| (new.id, compare(new))).collect())
}

/// Returns the bundle's error if the database refused this destination.
pub(super) fn refusal(bundle: &Bundle, id: Uuid, joining: &JoinOutcome) -> Option<BundleFault> {
    let what = registration_problem(&bundle.manifest, bundle.destination(id)?, joining)?;
    Some(match joining {
        JoinOutcome::NameTaken { .. } => BundleFault::NameTaken { what },
        _ => BundleFault::OnRecord { what },
    })
}

/// Returns the newest revision that the database has of the bundle's destinations, if that is newer than the bundle's
/// own.
pub(super) fn newer_in_database(bundle: &Bundle, answers: &[(Uuid, JoinOutcome)]) -> Option<u32> {
    let own = answers.iter().filter(|(id, _)| bundle.destination(*id).is_some());
    let newer = own.filter_map(|(_, joining)| match joining {
        JoinOutcome::Older { active } => u32::try_from(*active).ok(),
        _ => None,
    });
    newer.max()
}

/// Explains in one sentence why the database refused the destination, if it did.
pub fn registration_problem(manifest: &Manifest, destination: &Destination, joining: &JoinOutcome) -> Option<String> {
    let (id, name, file) = (destination.id, &destination.name, &destination.version().file);
    match joining {
        JoinOutcome::Joined | JoinOutcome::Older { .. } => None,
        JoinOutcome::SameRevision { differ } => {
            let changed: Vec<&str> = differ.iter().map(|part| file_of(manifest, part)).collect();
            Some(format!(
                "revision {} of {} is already in use with a different {}; raise `revision` in partner.toml, or remove that line",
                manifest.revision,
                manifest.partner,
                changed.join(" and a different ")
            ))
        }
        JoinOutcome::Foreign => Some(format!(
            "the destination {id} ({name}) belongs to another tenant or partner in the database, and an id cannot be reused; give it a new one in {file}"
        )),
        JoinOutcome::NameTaken { by } => Some(format!(
            "the tenant {} already has a destination named {name:?}, {by}; if this is the same destination, give it that id in {file}, so that it keeps its history and sends no row again. Otherwise choose another name. If no bundle has that one any more, disable it (`waybill partner disable {by}`): once it has no open jobs, its name is free",
            destination.tenant
        )),
        JoinOutcome::Unfit { why } => Some(format!(
            "the database cannot store the settings of the destination {id} from partner.toml and {file} ({why}); look for a very long value"
        )),
    }
}

/// Returns the file that the digest named `part` covers.
fn file_of<'a>(manifest: &'a Manifest, part: &'a str) -> &'a str {
    match part {
        "builder" if manifest.member_builders().iter().any(|one| one.file != manifest.builder.file) => {
            "a member's builder"
        }
        "builder" => &manifest.builder.file,
        "destination" => &manifest.destination.file,
        "reader" => match manifest.answers() {
            [only] => &only.reader.file,
            _ => "a reader",
        },
        "manifest" if manifest.answers().iter().any(|answers| answers.signed_by.is_some()) => {
            "partner.toml (or a file that it names)"
        }
        "manifest" if manifest.options.contains_key("template") || manifest.options.contains_key("recipients") => {
            "partner.toml (or one of its [files])"
        }
        "manifest" => "partner.toml",
        part => part,
    }
}

/// Returns true if the same manifest appears with different plugins. The served bundle may then have been read half
/// copied.
pub(super) fn may_be_half_copied(served: &Bundle, now: &Bundle) -> bool {
    let digests = |bundle: &Bundle| Some(bundle.destinations.first()?.revision_digests(&bundle.manifest));
    served.manifest.is_numbered()
        && served.manifest.sha256 == now.manifest.sha256
        && digests(served).zip(digests(now)).is_some_and(|(served, now)| !served.has_same_plugins(&now))
}

pub(super) fn warn_of_weaknesses(bundle: &Bundle) {
    let now = waybill_telemetry::wall_clock();
    let of_schedules = bundle.destinations.iter().flat_map(|one| one.schedule_warnings(now));
    for warning in bundle.warnings().into_iter().chain(of_schedules) {
        tracing::warn!(bundle = bundle.directory, "{warning}");
    }
    let manifest = &bundle.manifest;
    let of_members = manifest.member_builders().into_iter().filter(|one| one.file != manifest.builder.file);
    let reader = manifest.answers().iter().map(|answers| &answers.reader);
    for component in [&manifest.builder, &manifest.destination].into_iter().chain(of_members).chain(reader) {
        if component.sha256.is_none() && component.is_in_bundle() {
            tracing::warn!(
                bundle = bundle.directory,
                file = component.file,
                "this plugin has no `sha256` in partner.toml, so a half-copied update could be served"
            );
        }
    }
}
