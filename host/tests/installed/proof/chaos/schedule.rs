//! A destination whose jobs come from a schedule, and the ways in which people change that schedule.
//!
//! Each of its files has one row: the bounds of its period. So the partner's files tell which periods were delivered.

use std::cell::Cell;
use std::time::Duration;

use anyhow::Context as _;
use serde_json::{Value, json};
use waybill_tests::{SftpPartner, wait};

use super::world::World;
use crate::proof::api::text;
use crate::proof::history::{Period, now, rfc_3339, seconds};

pub const DESTINATION: &str = "periodic";
pub const QUERY: &str = "SELECT :period_start AS period_start, :period_end AS period_end";
const SETTINGS: &str = "partners/periodic/destinations.toml";
/// The values of `cron` that the schedule has in turn.
const TIMES: [&str; 3] = ["'*/2 * * * * *'", "'*/3 * * * * *'", "['1-59/4 * * * * *', '2-59/4 * * * * *']"];
const ONCE_A_YEAR: &str = "'0 0 29 2 *'";

pub struct Schedule {
    /// `destinations.toml` without the schedule.
    pub without: String,
    renamings: Cell<usize>,
    times: Cell<usize>,
}

impl Schedule {
    pub fn of(acme: &SftpPartner) -> anyhow::Result<Self> {
        Ok(Self { without: acme.read(SETTINGS)?, renamings: Cell::default(), times: Cell::default() })
    }

    /// Adds the schedule, and returns a time by which it has had its first run.
    pub async fn start(&self, world: &World) -> anyhow::Result<i64> {
        self.put_in(&world.acme)?;
        self.until(world, |listed| listed["last_run"].is_string()).await.map(|()| now())
    }

    pub fn put_in(&self, acme: &SftpPartner) -> anyhow::Result<()> {
        self.write(acme, TIMES[self.times.get() % TIMES.len()])
    }

    pub fn take_out(&self, acme: &SftpPartner) -> anyhow::Result<()> {
        Ok(std::fs::write(acme.path(SETTINGS), &self.without)?)
    }

    pub fn rename(&self, acme: &SftpPartner) -> anyhow::Result<()> {
        self.renamings.update(|count| count + 1);
        self.put_in(acme)
    }

    pub fn change_times(&self, acme: &SftpPartner) -> anyhow::Result<()> {
        self.times.update(|count| count + 1);
        self.put_in(acme)
    }

    /// Waits until the schedule has dealt with everything up to this time, and then lets it run no more.
    pub async fn end_after(&self, world: &World, time: i64) -> anyhow::Result<()> {
        self.until(world, |listed| listed["last_run"].as_str().is_some_and(|last| seconds(last) >= time)).await?;
        self.write(&world.acme, ONCE_A_YEAR)?;
        self.until(world, |listed| ONCE_A_YEAR.contains(text(&listed["cron"]))).await
    }

    async fn until(&self, world: &World, holds: impl Fn(&Value) -> bool) -> anyhow::Result<()> {
        let mut listed = Value::Null;
        let reached = wait::until("the schedule", async || {
            tokio::time::sleep(Duration::from_millis(300)).await;
            listed = world.api.get("schedules").await?;
            let ours = listed.as_array().unwrap().iter().find(|one| one["name"] == self.name());
            Ok(ours.is_some_and(&holds).then_some(()))
        });
        reached.await.with_context(|| listed.to_string())
    }

    fn name(&self) -> String {
        format!("often{}", self.renamings.get())
    }

    fn write(&self, acme: &SftpPartner, cron: &str) -> anyhow::Result<()> {
        let schedule = format!("name = '{}'\ncron = {cron}\nkey = '{DESTINATION}-%s'\ndeadline = '3s'", self.name());
        Ok(std::fs::write(acme.path(SETTINGS), format!("{}\n[[destination.schedule]]\n{schedule}\n", self.without))?)
    }
}

/// Gives the keys of the next runs to jobs of another destination, and cancels those jobs.
pub async fn take_next_keys(world: &World) -> anyhow::Result<()> {
    let first = now() + 3;
    for time in first..first + 4 {
        let (key, later) = (format!("{DESTINATION}-{time}"), rfc_3339(time + 86_400));
        let job = json!({ "destination": "keeps", "delivery_key": key, "not_before": later });
        // On a slow machine the schedule may have been first.
        if let Ok(created) = world.api.insist("POST jobs", &job).await {
            world.api.once(0, &format!("POST jobs/{}/cancellations", text(&created["job"])), &json!({}), None).await;
        }
    }
    Ok(())
}

/// Creates by hand the job that the schedule created, or would have created, for a period.
pub async fn create_by_hand(world: &World, period: &Period) -> anyhow::Result<()> {
    let scope = json!({ "period_start": rfc_3339(period.start), "period_end": rfc_3339(period.end) });
    let key = format!("{DESTINATION}-{}", period.end);
    let job = json!({ "destination": DESTINATION, "delivery_key": key, "scope": scope });
    world.api.insist("POST jobs", &job).await.map(drop)
}

/// After a restore: states the last run that the partner has, and creates the jobs of earlier periods that they lack.
pub async fn resume(world: &World) -> anyhow::Result<()> {
    let (listed, mut delivered) = (world.api.get("schedules").await?, world.partner.periods()?);
    delivered.sort_by_key(|(_, period)| period.start);
    let name = world.schedule.name();
    let ours = listed.as_array().unwrap().iter().find(|one| one["name"] == name).context("the schedule is gone")?;
    let mut last = seconds(text(&ours["last_run"]));
    // Between two files of the journals, the host whose journal is lost may have delivered others.
    for open in ours["open_periods"].as_array().unwrap() {
        let (mut reached, end) = (seconds(text(&open["start"])), seconds(text(&open["end"])));
        let within: Vec<_> =
            delivered.iter().map(|(_, period)| period).filter(|sent| (reached..end).contains(&sent.start)).collect();
        if within.is_empty() || end > last {
            continue;
        }
        for sent in within.into_iter().chain([&(end..end)]) {
            if sent.start > reached {
                create_by_hand(world, &(reached..sent.start)).await?;
            }
            reached = sent.end;
        }
        world.acme.ok(&format!(
            "waybill job give-up --destination {DESTINATION} --schedule {name} --start {} --reason 'their log'",
            text(&open["start"])
        ));
    }
    for (_, period) in delivered {
        if period.start > last {
            create_by_hand(world, &(last..period.start)).await?;
        }
        last = last.max(period.end);
    }
    let statement = json!({ "last": rfc_3339(last), "reason": "their log" });
    world.api.insist(&format!("POST destinations/{DESTINATION}/schedules/{name}/resume"), &statement).await.map(drop)
}
