//! The checks of schedules, and of hosts whose bundles differ.

use std::collections::BTreeMap;

use uuid::Uuid;
use waybill_rules::attention::AttentionKind;
use waybill_store::calendars::{self, CalendarWait, StoredCalendar};
use waybill_store::scheduled_jobs::{self, OutdatedJob};
use waybill_store::schedules::ScheduleState;
use waybill_store::versions::{self, Disagreement};
use waybill_store::{Pool, StoreError};

use super::diagnosis::{Diagnosis, Finding, check, check_at};
use crate::destinations::schedules::{self, Cause};

#[derive(Default)]
pub(super) struct SchedulesAndVersions {
    schedules: Vec<ScheduleState>,
    calendars: Vec<StoredCalendar>,
    calendar_waits: Vec<CalendarWait>,
    outdated_jobs: Vec<OutdatedJob>,
    disagreements: Vec<Disagreement>,
}

impl SchedulesAndVersions {
    pub async fn read(pool: &Pool) -> Result<Self, StoreError> {
        Ok(Self {
            schedules: waybill_store::schedules::list(pool, None).await?,
            calendars: calendars::list(pool).await?,
            calendar_waits: calendars::waits(pool).await?,
            outdated_jobs: scheduled_jobs::outdated(pool, None).await?,
            disagreements: versions::disagreements(pool).await?,
        })
    }

    pub fn diagnoses(&self) -> Vec<Diagnosis> {
        let overdue = self.schedules.iter().filter(|state| state.destination_enabled && schedules::is_overdue(state));
        vec![
            check_at(
                AttentionKind::OpenPeriods,
                self.open_periods(Cause::NoJob),
                "No job is recorded for these periods. Create the jobs with `waybill job retry --destination NAME \
                 --schedule NAME`, or use `waybill job give-up --destination NAME --schedule NAME` if the partner \
                 has the rows.",
            ),
            check_at(
                AttentionKind::ScheduleOverdue,
                overdue.map(|state| (state.destination, &state.destination_name, state.schedule.name.clone())),
                "No host with the role upkeep has loaded these schedules and their queries. Deploy the bundle to \
                 such a host, or retire the destination if it is no longer used.",
            ),
            check_at(
                AttentionKind::RemovedSchedules,
                self.open_periods(Cause::Removed),
                "The schedule was removed, so the time since its last run is not exported. Restore the schedule, \
                 or close the period with `waybill job give-up --destination NAME --schedule NAME`.",
            ),
            check_at(
                AttentionKind::SchedulesOverlap,
                self.overlaps(),
                "Keep one schedule in destinations.toml, and give its `cron` a list of all the times. If the partner \
                 wants each row twice, run `waybill partner resume NAME --schedule NAME --allow-overlap --reason WHY`.",
            ),
            check_at(
                AttentionKind::ScheduleWarnings,
                self.warnings(),
                "Correct the schedule in destinations.toml, unless this is intended.",
            ),
            check_at(
                AttentionKind::CalendarEnded,
                self.calendar_waits.iter().map(|CalendarWait { destination, destination_name, last_year }| {
                    let what =
                        format!("its calendar ends with {last_year}, and jobs wait that need a later working day");
                    (*destination, destination_name, what)
                }),
                "Add the days off of the following years to the calendar's file. The jobs then go on by themselves.",
            ),
            check(
                AttentionKind::CalendarEnds,
                self.calendars
                    .iter()
                    .filter_map(|one| Some(format!("{}: {}", one.destination_name, one.calendar.warning(one.now)?))),
                "Ask the partner for their upcoming days off, and add them to the calendar. Running hosts load the \
                 change automatically.",
            ),
            check(
                AttentionKind::QueryChanged,
                self.outdated_jobs(),
                "The query changed after these scheduled jobs were created. Restore the previous bundle, or let \
                 them use the new query with `waybill partner resume NAME --new-query` or `waybill job approve`.",
            ),
            check_at(
                AttentionKind::HostsDisagree,
                self.disagreements(false),
                "These hosts deliver with a bundle that differs from the active one, and run only the schedules \
                 that are in both. Give all hosts the same bundle. To roll back to an older partner.toml, add a \
                 comment to it; if it has a `revision`, raise that above the database's.",
            ),
            check_at(
                AttentionKind::HostsKeepSecretsApart,
                self.disagreements(true),
                "These hosts read a key, password or address from a different place. Unless that is intended, give \
                 all hosts the same destinations.toml.",
            ),
        ]
    }

    /// One finding for each schedule, which names its oldest period of this cause.
    fn open_periods(&self, cause: Cause) -> Vec<(Uuid, &String, String)> {
        let of_schedule = |state: &ScheduleState, siblings| {
            let mut open = schedules::open_periods(state, siblings).into_iter().filter(|period| period.cause == cause);
            let oldest = open.next()?;
            let more = match open.count() {
                0 => String::new(),
                count => format!(" (and {count} more)"),
            };
            let name = &state.schedule.name;
            Some(format!("{name} has no job from {} to {}, because {}{more}", oldest.start, oldest.end, oldest.why))
        };
        schedules::by_destination(&self.schedules)
            .flat_map(|siblings| {
                siblings.iter().filter_map(move |state| {
                    Some((state.destination, &state.destination_name, of_schedule(state, siblings)?))
                })
            })
            .collect()
    }

    fn overlaps(&self) -> Vec<(Uuid, &String, String)> {
        let of_schedule = |state: &ScheduleState, siblings| {
            let earlier = &state.repeated_schedule(siblings)?.schedule.name;
            let what = if state.awaits_confirmation() { "waits, because it would send" } else { "sends" };
            let name = &state.schedule.name;
            Some(format!("{name} {what} the rows of {earlier} a second time"))
        };
        schedules::by_destination(&self.schedules)
            .flat_map(|siblings| {
                siblings.iter().filter_map(move |state| {
                    Some((state.destination, &state.destination_name, of_schedule(state, siblings)?))
                })
            })
            .collect()
    }

    fn warnings(&self) -> Vec<(Uuid, &String, String)> {
        let mut all = Vec::new();
        for siblings in schedules::by_destination(&self.schedules) {
            let Some(any) = siblings.first() else { continue };
            let warnings = schedules::warnings(siblings).into_iter().filter(|one| !one.sends_rows_twice());
            all.extend(warnings.map(|one| (any.destination, &any.destination_name, one.text)));
        }
        all
    }

    fn outdated_jobs(&self) -> Vec<Finding> {
        let mut by_destination = BTreeMap::new();
        for one in &self.outdated_jobs {
            by_destination.entry((one.destination, &one.destination_name)).or_insert((one.job, 0)).1 += 1;
        }
        let findings = by_destination.iter().map(|((id, name), (oldest, count))| {
            // Two tenants may use the same name.
            let is_ambiguous = by_destination.keys().any(|(other, its_name)| other != id && its_name == name);
            let which = if is_ambiguous { format!(" ({id})") } else { String::new() };
            let finding = Finding::measured(&format!("{name}{which}"), &format!("{count} queued, first job {oldest}"));
            Finding { job: Some(*oldest), ..finding.at([*id], "") }
        });
        findings.collect()
    }

    fn disagreements(&self, only_references: bool) -> Vec<(Uuid, &String, String)> {
        let in_words = |one: &Disagreement| {
            let Disagreement { host, revision, highest_revision, .. } = one;
            if (1..*highest_revision).contains(revision) {
                return format!(
                    "the host {host} has revision {revision}, and the database has revision {highest_revision}"
                );
            }
            let difference = one.difference.as_deref().unwrap_or("the file is arranged differently");
            format!("on the host {host}, compared with the active version: {difference}")
        };
        self.disagreements
            .iter()
            .filter(|one| one.only_references == only_references)
            .map(|one| (one.destination, &one.destination_name, in_words(one)))
            .collect()
    }
}
