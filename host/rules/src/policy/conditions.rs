//! What applies to a job besides the terms in its row: its times, its file, its size, its approval, its set, its place in the
//! order and its wait for a name.

use std::time::Duration;

use serde::Deserialize;
use time::OffsetDateTime;

use super::evaluate::{Decision, PolicyInput, Rejection, evaluate};
use super::name_wait::{JobAhead, NEXT_IN_LINE, NameWait, UNTIL_WOKEN};
use crate::export_size::SmallExport;
use crate::file_set::{FileSet, Turn};
use crate::job::facts::Sha256;
use crate::keeping::{FirstDelivery, KeepingRules, KeptFile, Resend, Upload};
use crate::rows::RowConditions;
use crate::zone::Zone;

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Conditions {
    /// By the database's clock.
    #[serde(with = "time::serde::rfc3339")]
    pub now: OffsetDateTime,
    #[serde(default, with = "time::serde::rfc3339::option")]
    pub not_after: Option<OffsetDateTime>,
    #[serde(default, with = "time::serde::rfc3339::option")]
    pub deadline: Option<OffsetDateTime>,
    #[serde(default)]
    pub deadline_missed: bool,
    pub rows: Option<u64>,
    pub upload: Option<Upload>,
    pub small: Option<SmallExport>,
    pub serial: Option<i64>,
    pub released_by: Option<String>,
    pub order: Option<Order>,
    /// The rules in force for keeping files.
    #[serde(default)]
    pub keeping: KeepingRules,
    pub kept: Option<KeptFile>,
    /// What an approval of the kept file names. For the job of a set, it covers all files.
    pub checksum_to_approve: Option<Sha256>,
    /// A replacement would send a kept file. This is known only once the job has passed cutoff 2 or has ended.
    #[serde(default)]
    pub replacement_has_file: bool,
    pub resends: Option<FirstDelivery>,
    #[serde(default)]
    pub resent_by: Vec<Resend>,
    pub set: Option<FileSet>,
    /// It is empty unless a query of the destination has a `row_key`.
    #[serde(default)]
    pub keyed: RowConditions,
    /// Only a queued job has one. For the job of a set, it is that of the file whose turn it is.
    pub name_wait: Option<NameWait>,
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Order {
    pub serial_held: bool,
    /// Its key has ended without a delivery, and later jobs wait for it.
    pub holds_up: bool,
    pub ahead: Option<JobAhead>,
}

/// Policy's whole decision about a queued job.
pub fn decide(facts: &PolicyInput<'_>, conditions: &Conditions) -> Decision {
    if let Some(sentence) = conditions.too_late() {
        let waited = conditions.name_wait.as_ref().map(|wait| format!(" It was waiting for the name {:?}.", wait.name));
        return Decision::Reject(Rejection { code: "too_late", sentence: sentence + &waited.unwrap_or_default() });
    }
    let mut decision = match evaluate(facts) {
        rejection @ Decision::Reject(_) => rejection,
        otherwise => conditions.obstacle().unwrap_or(otherwise),
    };
    if let Decision::Later { after, code, .. } = &mut decision {
        if let Some(zone) =
            facts.destination.as_ref().and_then(|one| one.rules.time_zone.as_ref()).filter(|_| *code == "window_closed")
        {
            *after = in_real_time(zone, conditions.now, *after);
        }
        if let Some(latest) = conditions.not_after {
            *after = (*after).min((latest - conditions.now).unsigned_abs() + Duration::from_secs(1));
        }
    }
    decision
}

impl Conditions {
    pub fn too_late(&self) -> Option<String> {
        let latest = self.not_after.filter(|latest| *latest < self.now)?;
        Some(format!("It was not to leave after {}.", Zone::default().at(latest).strftime("%F %TZ")))
    }

    pub fn unapproved(&self) -> Option<&SmallExport> {
        self.small.as_ref().filter(|small| small.approved_by.is_none())
    }

    /// Why its key cannot be delivered again, whatever its state.
    pub fn bars_replacement(&self) -> Option<String> {
        let released =
            self.released_by.as_ref().map(|who| format!("Its turn was released by {who}, so it cannot be replaced."));
        let why = if self.set.as_ref().is_some_and(FileSet::has_ended) {
            Some("Its set has ended, so it cannot be replaced.")
        } else if self.replacement_has_file {
            None
        } else if self.cannot_be_built() {
            Some("Its file is no longer kept, so it cannot be replaced.")
        } else {
            let removed = self.upload.as_ref().filter(|upload| upload.removed);
            removed.map(|_| "Its uploaded file is no longer kept, so it cannot be replaced.")
        };
        released.or(why.map(str::to_owned))
    }

    /// The kept file that the job must send, in place of building one.
    pub fn fixed_file(&self) -> Option<&KeptFile> {
        self.kept.as_ref().filter(|kept| kept.is_fixed)
    }

    /// True of a resend and of the files of a set, which must be the bytes that were built before.
    pub const fn cannot_be_built(&self) -> bool {
        self.resends.is_some() || self.set.is_some()
    }

    /// The kept file, if it must not leave before a person has approved it.
    pub fn file_to_approve(&self) -> Option<&KeptFile> {
        self.kept.as_ref().filter(|kept| kept.awaits_approval)
    }

    fn obstacle_of_kept_file(&self) -> Option<Decision> {
        let later = |code, sentence| Decision::Later { after: UNTIL_WOKEN, code, sentence };
        match (self.set.as_ref().map_or(Turn::Now, FileSet::turn), self.file_to_approve()) {
            (Turn::Never(sentence), _) => Some(Decision::Reject(Rejection { code: "set_incomplete", sentence })),
            (_, Some(kept)) => Some(later("approval", kept.approval_sentence())),
            (Turn::After(file), None) => {
                let why = self.name_wait.as_ref().and_then(NameWait::sentence).map(|why| format!(" {why}"));
                Some(later(
                    "in_set",
                    format!("It waits until {} is delivered.{}", file.kept.name, why.unwrap_or_default()),
                ))
            }
            (Turn::Now, None) => None,
        }
    }

    fn obstacle_of_rows(&self) -> Option<Decision> {
        if let Some(wait) = self.keyed.waits {
            return Some(Decision::Later {
                after: NEXT_IN_LINE,
                code: "rows_held",
                sentence: wait.sentence().to_owned(),
            });
        }
        let sentence = self.keyed.obstacle?.sentence().to_owned();
        Some(Decision::Reject(Rejection { code: "rows_moved_on", sentence }))
    }

    fn obstacle(&self) -> Option<Decision> {
        if let Some(decision) = self.obstacle_of_rows() {
            return Some(decision);
        }
        if let Some(SmallExport { skip, why, .. }) = self.unapproved() {
            return Some(if *skip {
                Decision::Reject(Rejection {
                    code: "nothing_to_send",
                    sentence: format!("{why} The contract wants no file then."),
                })
            } else {
                Decision::Later {
                    after: UNTIL_WOKEN,
                    code: "small_export",
                    sentence: format!("{why} It waits for a person to approve or cancel it."),
                }
            });
        }
        if let Some(decision) = self.obstacle_of_kept_file() {
            return Some(decision);
        }
        self.obstacle_of_order().or_else(|| self.name_wait.as_ref()?.obstacle(self.now))
    }

    fn obstacle_of_order(&self) -> Option<Decision> {
        let order = self.order.as_ref()?;
        if let Some(ahead @ JobAhead { job, delivery_key, status }) = &order.ahead {
            return Some(Decision::Later {
                after: ahead.delay(),
                code: "in_order",
                sentence: format!("It waits for the job before it, {job} (key {delivery_key}), which is {status}."),
            });
        }
        let sentence = "The database was restored, so serial numbers wait until a person states the last one: `waybill destination serial --help`.";
        order.serial_held.then(|| Decision::Later {
            after: NEXT_IN_LINE,
            code: "serial_held",
            sentence: sentence.to_owned(),
        })
    }
}

/// A wait by the wall clock is an hour shorter when summer time begins in it, and an hour longer when it ends.
fn in_real_time(zone: &Zone, now: OffsetDateTime, wall: Duration) -> Duration {
    let local = zone.at(now);
    let then = local.datetime().checked_add(wall).and_then(|then| then.to_zoned_datetime(local.time_zone().clone()));
    then.ok().and_then(|then| local.duration_until(&then).try_into().ok()).unwrap_or(wall)
}

#[cfg(test)]
mod tests {
    use time::macros::datetime;

    use super::*;

    #[test]
    fn a_window_opens_by_the_wall_clock() {
        let berlin = Zone::try_from("Europe/Berlin".to_owned()).unwrap();
        let six_hours = |now| in_real_time(&berlin, now, Duration::from_hours(6)).as_secs() / 3600;
        assert_eq!([datetime!(2026-03-28 23:00 UTC), datetime!(2026-10-24 22:00 UTC)].map(six_hours), [5, 7]);
    }
}
