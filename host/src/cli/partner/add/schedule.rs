//! When a new partner gets its files.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::bail;
use toml::Value;
use uuid::Uuid;
use waybill_plugin::Destination;
use waybill_rules::name_values::filled_name;
use waybill_rules::schedule::{PERIOD, Schedule};
use waybill_rules::zone::Zone;

use super::access::Entries;
use super::prompt::{Prompt, any_text};
use crate::cli::arguments::{UsageError, pair};

const NAME: &str = "main";

#[derive(Debug, clap::Args)]
pub(super) struct ScheduleOptions {
    /// When to send: 06:00 for every day, or cron, as in '0 6 * * MON-FRI'.
    #[arg(long, value_name = "WHEN", value_parser = cron)]
    schedule: Option<String>,
    /// The zone of the schedule, of the dates in names, and of the query, such as Europe/Berlin.
    ///
    /// Without it, the example sepa uses Berlin's zone, nacha New York's, and all else UTC.
    #[arg(long, value_name = "ZONE", value_parser = zone)]
    pub time_zone: Option<String>,
    /// The value that the schedule gives a parameter of the query. Repeat for several.
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair, requires = "schedule")]
    schedule_scope: Vec<(String, String)>,
}

impl ScheduleOptions {
    pub const fn is_set(&self) -> bool {
        self.schedule.is_some()
    }

    /// `parameters` are those of the query and the file's name, if there is a query. `usual_zone` is the example's.
    pub fn complete(
        &mut self,
        parameters: Option<BTreeSet<&str>>,
        file_name: &str,
        usual_zone: Option<&str>,
        prompt: Prompt,
    ) -> anyhow::Result<()> {
        if let Some(parameters) = parameters {
            let question =
                "When is a file sent? (06:00 for every day, or cron such as 0 6 * * MON-FRI; Enter for on request)";
            prompt.fill(&mut self.schedule, question, cron)?;
            for name in parameters.into_iter().filter(|name| self.schedule.is_some() && !PERIOD.contains(name)) {
                if self.schedule_scope.iter().all(|(given, _)| given != name) {
                    let missing =
                        format!("the query or the name needs :{name}; give it with --schedule-scope {name}=VALUE");
                    let value = prompt.require(
                        &format!("Which value should :{name} have in scheduled runs?"),
                        &missing,
                        any_text,
                    )?;
                    self.schedule_scope.push((name.to_owned(), value));
                }
            }
        } else if self.is_set() {
            bail!(UsageError("a schedule needs a query, so it cannot be combined with --format file".to_owned()));
        }
        if self.is_set() || ["{date", "{time"].iter().any(|time| file_name.contains(time)) {
            prompt.fill(
                &mut self.time_zone,
                &format!(
                    "Which time zone should dates and times use? (such as Europe/Berlin) [{}]",
                    usual_zone.unwrap_or("UTC")
                ),
                zone,
            )?;
        }
        self.time_zone = self.time_zone.take().or_else(|| usual_zone.map(str::to_owned));
        Ok(())
    }

    pub fn forget(&mut self) {
        (self.schedule, self.time_zone, self.schedule_scope) = (None, None, Vec::new());
    }

    /// The keys of `[[destination.schedule]]`.
    pub fn entries(&self) -> Option<Entries> {
        let mut entries = vec![("name", NAME.into()), ("cron", self.schedule.as_deref()?.into())];
        let scope: BTreeMap<_, _> = self.schedule_scope.iter().cloned().collect();
        entries.extend((!scope.is_empty()).then(|| ("scope", Value::from(scope))));
        Some(entries)
    }
}

/// Refuses a schedule whose runs would share a file name, and otherwise says when its next runs are.
pub(super) fn next_runs(destination: &Destination, name: &str, is_reused: bool) -> Result<Option<String>, UsageError> {
    let Some(schedule) = destination.rules.schedules.first() else { return Ok(None) };
    let (now, zone, mut names) = (waybill_telemetry::wall_clock(), schedule.zone(), BTreeSet::new());
    let may_repeat = !is_reused && !name.contains("{key}") && !waybill_rules::counting::is_numbered(name);
    let mut coming = schedule.after(now).zip(schedule.after(now).skip(1)).take(40).map(|(start, end)| {
        let scope = schedule.scope_of_period(&schedule.scope, [start, end]);
        filled_name(name, &destination.placeholder_values(end, &scope))
    });
    if let Some(twice) = coming.find(|name| may_repeat && !names.insert(name.clone())) {
        return Err(UsageError(format!(
            "two runs of this schedule would both be called {twice}, and the second would not be sent; put {{time}}, {{serial}} or {{key}} into the file's name"
        )));
    }
    let runs: Vec<_> =
        schedule.after(now).take(3).map(|run| zone.at(run).strftime("%a %-d %b %R %Z").to_string()).collect();
    let first = format!("The next runs are on {}.", runs.join(", "));
    Ok(Some(destination.schedule_warnings(now).into_iter().fold(first, |text, warning| format!("{text}\n{warning}"))))
}

fn cron(text: &str) -> Result<String, String> {
    let time =
        text.split_once([':', '.']).and_then(|(hour, minute)| hour.parse::<u8>().ok().zip(minute.parse::<u8>().ok()));
    let schedule = Schedule {
        name: NAME.to_owned(),
        cron: time.map_or_else(|| text.to_owned(), |(hour, minute)| format!("{minute} {hour} * * *")),
        ..Schedule::default()
    };
    schedule.check(Uuid::nil(), None).map_err(|(_, why)| why)?;
    Ok(schedule.cron)
}

fn zone(text: &str) -> Result<String, String> {
    Zone::try_from(text.to_owned())
        .map(String::from)
        .map_err(|_| "write UTC, or a name such as Europe/Berlin".to_owned())
}
