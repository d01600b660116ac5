//! How each of a destination's last 30 days went, and its last and next delivery.

use std::collections::{BTreeMap, HashMap};

use jiff::ToSpan as _;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use uuid::Uuid;
use waybill_rules::zone::Zone;
use waybill_store::attention::days;
use waybill_store::{Pool, Timestamp};

use super::day::{planned, span_of};
use super::states::{FileState, Tally, Verdict};
use crate::error::OperationError;

const DAYS: i32 = 30;

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct LastDays {
    pub destination: Uuid,
    /// The oldest first. The last is today.
    pub days: Vec<DaySummary>,
    /// The job that was delivered last.
    pub last_job: Option<Uuid>,
    pub last_delivered_at: Option<Timestamp>,
    /// When the next file is due, by a queued job, a schedule or what is expected.
    pub next_due_at: Option<Timestamp>,
    /// Present if the answer is about one destination.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub punctuality: Option<Punctuality>,
}

/// How many files of these days were on time.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, JsonSchema)]
pub struct Punctuality {
    /// The files that were due. Those that were canceled, were not approved, were empty, can still be on time or may have arrived do not count.
    pub files: u32,
    /// Those that arrived by their deadline, or without one on the day on which they were due.
    pub on_time: u32,
}

impl Punctuality {
    /// It is rounded down, so that 100 means every file. `None` if no file counts.
    pub fn percent(self) -> Option<u64> {
        (u64::from(self.on_time) * 100).checked_div(self.files.into())
    }

    fn add(&mut self, state: FileState, files: u32, on_time: u32) {
        use FileState::{Canceled, NothingToSend, Planned, Sending, Unknown, Waiting};
        if ![Canceled, NothingToSend, Planned, Sending, Unknown, Waiting].contains(&state) {
            (self.files, self.on_time) = (self.files + files, self.on_time + on_time);
        }
    }
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct DaySummary {
    pub date: String,
    pub verdict: Verdict,
    pub headline: String,
    /// How many files are in each state.
    #[serde(default)]
    pub counts: BTreeMap<FileState, u32>,
}

/// The start of each of the last 30 days, and then the end of today.
pub fn day_bounds(zone: &Zone, now: OffsetDateTime) -> Result<Vec<OffsetDateTime>, OperationError> {
    let dates = (-1..DAYS).rev().map(|ago| zone.at(now).date().saturating_sub(ago.days()));
    dates.map(|date| Ok(span_of(&date.to_string(), zone, now)?.start)).collect()
}

/// The same for `count` intervals of at most an hour, which begin at round times of the zone's clock.
pub fn clock_bounds(zone: &Zone, now: OffsetDateTime, count: i64, minutes: i64) -> Vec<OffsetDateTime> {
    let (local, step) = (zone.at(now), minutes * 60);
    let start = now.unix_timestamp() - (i64::from(local.minute()) * 60 + i64::from(local.second())) % step;
    (-1..count).rev().map(|ago| OffsetDateTime::UNIX_EPOCH + time::Duration::seconds(start - ago * step)).collect()
}

pub async fn read(
    pool: &Pool,
    tenant: Uuid,
    destinations: &[Uuid],
    zone: &Zone,
) -> Result<Vec<LastDays>, OperationError> {
    let now = days::present(pool).await?.now;
    let bounds = day_bounds(zone, now)?;
    let spans: Vec<_> = bounds.iter().zip(bounds.iter().skip(1)).map(|(start, end)| *start..*end).collect();
    let dates: Vec<_> = spans.iter().map(|span| zone.at(span.start).date().to_string()).collect();

    let mut counts: HashMap<(Uuid, i32), BTreeMap<FileState, u32>> = HashMap::new();
    let mut punctuality = Punctuality::default();
    let mut add = |destination, day, state, count| {
        *counts.entry((destination, day)).or_default().entry(state).or_default() += count;
    };
    for one in days::counts_by_day(pool, tenant, destinations, &bounds).await? {
        let [count, on_time, canceled] =
            [one.count, one.on_time, one.canceled].map(|count| u32::try_from(count).unwrap_or(u32::MAX));
        punctuality.add(one.state.0, count - canceled, on_time);
        add(one.destination, one.day, one.state.0, count);
    }
    let plans = days::plans(pool, &[tenant], Some(destinations)).await?;
    for (span, day) in spans.iter().zip(0..) {
        for file in planned(&plans, span, now).0 {
            punctuality.add(file.state, 1, 0);
            add(file.plan.destination, day, file.state, 1);
        }
    }

    let of_destination = |found: days::LastAndNext| {
        let summary = |(date, day): (&String, i32)| {
            let counts = counts.get(&(found.destination, day)).cloned().unwrap_or_default();
            DaySummary {
                date: date.clone(),
                verdict: Tally(&counts).verdict(),
                headline: Tally(&counts).headline(false),
                counts,
            }
        };
        let own = plans.iter().filter(|plan| plan.destination == found.destination);
        let coming = own.filter_map(|plan| plan.times.times().after(plan.done_through).next()).map(Timestamp);
        LastDays {
            destination: found.destination,
            days: dates.iter().zip(0..).map(summary).collect(),
            last_job: found.last_job,
            last_delivered_at: found.last_at,
            next_due_at: coming.chain(found.next_at).min(),
            punctuality: (destinations.len() == 1).then_some(punctuality),
        }
    };
    Ok(days::last_and_next(pool, tenant, destinations).await?.into_iter().map(of_destination).collect())
}
