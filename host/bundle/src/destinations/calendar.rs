//! `[destination.calendar]` as an operator writes it, and the file that it names.

use std::collections::BTreeSet;
use std::path::Path;

use serde::Deserialize;
use waybill_rules::calendar::DestinationCalendar;
use waybill_rules::calendar_file;
use waybill_rules::placeholders::Calendar;
use waybill_rules::policy::Weekday;
use waybill_rules::schedule::DayOff;

use crate::files;

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WrittenCalendar {
    file: Option<String>,
    #[serde(default)]
    days_off: Vec<DayOff>,
    weekend: Option<BTreeSet<Weekday>>,
}

impl WrittenCalendar {
    /// Reads the file, whose path starts at the bundle. An error has the invalid key, and the reason.
    pub fn read(&self, bundle: &Path) -> Result<DestinationCalendar, (&'static str, String)> {
        let weekend = self.weekend.clone().unwrap_or_else(|| [Weekday::Saturday, Weekday::Sunday].into());
        if weekend.len() == 7 {
            return Err(("weekend", "`weekend` has all seven days, which leaves no working day".to_owned()));
        }
        let of_file = self.file.as_deref().map(|file| read_file(bundle, file)).transpose();
        let of_file = of_file.map_err(|why| ("file", why))?.unwrap_or_default();
        let last_year = of_file.iter().filter_map(|day| day.get(..4)?.parse().ok()).max();
        let weekend = weekend.iter().map(|day| format!("{day:?}").to_lowercase());
        let days_off = weekend.chain(self.days_off.iter().map(|day| day.0.clone())).chain(of_file);
        Ok(DestinationCalendar { days_off: Calendar::new(days_off), last_year })
    }
}

/// The calendars' files that a host may read for this `destinations.toml`. A text that cannot be read has none.
pub fn calendar_file_names(text: &str) -> Vec<String> {
    let all = text.parse::<toml::Table>().unwrap_or_default();
    let destinations = all.get("destination").and_then(toml::Value::as_array).into_iter().flatten();
    let destinations = destinations.chain(all.get(super::shared::TABLE));
    let names: BTreeSet<&str> = destinations.filter_map(|one| one.get("calendar")?.get("file")?.as_str()).collect();
    names.into_iter().filter(|name| is_allowed(name)).map(str::to_owned).collect()
}

/// Returns a destination's entry with the days off written into it, so that its version covers the file's dates and
/// not its comments. Each year has a key of its own, so that the audit shows what has changed.
pub(super) fn with_dates(entry: &toml::Table, calendar: Option<&DestinationCalendar>) -> toml::Table {
    let mut entry = entry.clone();
    let table = entry.get_mut("calendar").and_then(toml::Value::as_table_mut);
    let Some((table, calendar)) = table.zip(calendar) else { return entry };
    for day in calendar.days_off.days_off() {
        let (key, day) = match day.split_once('-') {
            Some((year, day)) if year.len() == 4 => (year, day),
            Some(_) => ("every_year", day),
            None => continue,
        };
        let days = table.get(key).and_then(toml::Value::as_str).map_or(day.to_owned(), |days| format!("{days} {day}"));
        table.insert(key.to_owned(), days.into());
    }
    entry
}

/// Operators keep secrets in the same directory, so only these endings are read.
fn is_allowed(file: &str) -> bool {
    let ending = Path::new(file).extension().unwrap_or_default();
    ["txt", "csv", "ics"].iter().any(|allowed| ending.eq_ignore_ascii_case(allowed))
}

fn read_file(bundle: &Path, file: &str) -> Result<BTreeSet<String>, String> {
    if !is_allowed(file) {
        return Err("the name of a calendar's file ends in .txt, .csv or .ics; save a workbook as CSV".to_owned());
    }
    let bytes = files::read(&bundle.join(file), files::DOCUMENT_BYTES)
        .map_err(|error| format!("the calendar {file} cannot be read: {error}"))?;
    calendar_file::days_off(&bytes).map_err(|fault| format!("the calendar {file} {fault}"))
}
