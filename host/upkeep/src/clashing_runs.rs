//! Skips a scheduled run that would get the same file name or delivery key as a neighbouring run.
//!
//! Its file could not be sent. The next run covers the skipped run's period.

use time::OffsetDateTime;
use waybill_bundle::{Manifest, asks_for_zip};
use waybill_plugin::{Destination, ServedDestination};
use waybill_rules::schedule::clash::{Clash, Naming};
use waybill_store::schedules::{self, ScheduleState};
use waybill_store::{Pool, StoreError};

const REPEATED: &str = "several runs would get the same file name, so some are skipped and their rows are sent later; \
    put {time} or {key} into the name, or run the schedule less often";

/// How the destination names its files. `None` if names are reused, or if only a partner's own plugin knows them.
pub fn naming_of<'a>(manifest: &'a Manifest, destination: &'a Destination) -> Option<Naming<'a>> {
    let mut settings = destination.settings.iter().map(|(key, value)| (key, value));
    let setting = match manifest.members().last() {
        Some(member) if member.name.has("value") => return None,
        // The job of a set sends its last file.
        Some(member) if !asks_for_zip(settings.clone()) => member.name.as_str(),
        _ => settings.find(|(key, _)| *key == "name")?.1.as_str(),
    };
    let is_known = manifest.destination.file == "builtin:sftp" && !manifest.contract.names_reused;
    is_known.then_some(Naming { setting, zone: destination.rules.time_zone.as_ref() })
}

/// Returns why the schedule's next run, which is due at `run`, must be skipped, if it must.
pub async fn clash_of(
    pool: &Pool,
    state: &ScheduleState,
    served: &ServedDestination,
    run: OffsetDateTime,
) -> Result<Option<Clash>, StoreError> {
    let uses = |parameter| state.parameters.iter().any(|name| name == parameter);
    // Such a query selects by the run's own date, so the next run would not pick up the skipped rows. The run is
    // therefore never skipped.
    if uses("period_end") && !uses("period_start") && served.destination.version().rows.queries.is_empty() {
        return Ok(None);
    }
    let (schedule, naming) = (&state.schedule, naming_of(&served.bundle.manifest, &served.destination));
    let Some(clash) = Clash::of(schedule, &state.position(), state.destination, naming, run) else { return Ok(None) };
    // Confirm the clash against the last run's actual job, which may have had other rules or no file. If that job is
    // not in the database, its period is open or it was lost in a restore, and the clash is assumed to be real.
    let is_real = schedules::last_delivery(pool, state).await?.is_none_or(|last| match (&clash, last.file) {
        (Clash::KeyOfLast(key), _) => last.key == *key,
        (Clash::NameOfLast(name), Some(file)) => file.contains(name.as_str()),
        (Clash::NameOfLast(_), None) => last.is_owed && run <= state.now,
        (Clash::NameOfNext(_), _) => true,
    });
    Ok(is_real.then_some(clash))
}

/// Skips the schedule's next run if it clashes, and returns true if it did. `state` is updated to match the database.
pub(crate) async fn leave_out(
    pool: &Pool,
    state: &mut ScheduleState,
    served: &ServedDestination,
    run: OffsetDateTime,
) -> Result<bool, StoreError> {
    let Some(clash) = clash_of(pool, state, served, run).await? else { return Ok(false) };
    let schedule = &state.schedule;
    let repeats =
        state.left_out.is_some() || state.last.is_some_and(|last| schedule.latest_through(last) == Some(last));
    skip(pool, state, served, run, &clash.to_string(), repeats.then_some(REPEATED)).await
}

/// Skips the schedule's next run for this cause, and returns true if it did. `repeated` is the message for a cause that
/// will come up again. `state` is updated to match the database.
pub(crate) async fn skip(
    pool: &Pool,
    state: &mut ScheduleState,
    served: &ServedDestination,
    run: OffsetDateTime,
    cause: &str,
    repeated: Option<&str>,
) -> Result<bool, StoreError> {
    let schedule = &state.schedule;
    let why = format!(
        "the run of {} at {} is skipped, because {cause}; the next run covers its period",
        schedule.name,
        schedule.zone().rfc_3339(run)
    );
    let version = &served.destination.version().digest;
    let is_left_out = schedules::skip_run(pool, state, version, run, &why, repeated).await?;
    if is_left_out {
        tracing::info!(destination = state.destination_name, why, "a scheduled run was merged into the next one");
        (state.since, state.left_out) = (run, Some(why));
    }
    Ok(is_left_out)
}
