//! Decides in which time zone a filter reads an instant.
//!
//! Databases give instants in UTC, and the partner expects them in the destination's zone. Where a template may mean UTC
//! all the same, the build fails until the template names its zone. A time with another offset is a local time already.

use std::collections::BTreeMap;
use std::sync::{LazyLock, Mutex, OnceLock, PoisonError};

use jiff::Timestamp;
use jiff::tz::TimeZone;
use minijinja::Error;
use regex_lite::Regex;
use waybill_guest::{Failure, Job, format_time};

use crate::error::wrong;

const SETTING: &str = "column_zone";

/// The ways in which a format or a template says that a time is in UTC: a `Z` after a time, an offset of zero, a name of
/// the zone, and the time codes of X12.
static UTC_LABEL: LazyLock<Option<Regex>> = LazyLock::new(|| {
    let labels = [
        r#"(%[A-Za-z]|%3f|[0-9]|\}\}|[~+=]\s*["']) ?Z([^A-Za-z0-9]|$)"#,
        r"(\+00|[+-]00:?00)([^0-9]|$)",
        r"(^|%[A-Z]|[^A-Z])(UTC|GMT|ZULU)([^A-Z+-]|$)",
        r"(Utc|Gmt|Zulu|(^|[^a-z])(utc|gmt|zulu))([^a-z]|$)",
        r"\}\}\*(UT|GM)([^A-Z]|$)",
    ];
    Regex::new(&labels.join("|")).ok()
});

/// The parts of a template that label nothing in the file: comments, the argument that names a filter's zone, and whole
/// times in quotes.
static UNWRITTEN: LazyLock<Option<Regex>> = LazyLock::new(|| {
    Regex::new(r#"(?s)\{#.*?#\}|[,(]\s*zone\s*=\s*["'][^"']*["']|["'][0-9]{4}-[0-9TZ:.+ -]{12,}["']"#).ok()
});

pub struct Zones {
    /// The zone that the setting names.
    chosen: Option<TimeZone>,
    /// The destination's zone, or why it cannot be used.
    destination: Result<TimeZone, String>,
    template: String,
    template_has_label: OnceLock<bool>,
    formats_with_label: Mutex<BTreeMap<String, bool>>,
}

/// A time with an offset.
struct Instant<'a> {
    at: Timestamp,
    /// With its point, or empty.
    fraction: &'a str,
    is_utc: bool,
}

impl Zones {
    pub fn read(job: &Job, template: &str) -> Result<Self, Failure> {
        let chosen = job.setting(SETTING).map(named).transpose();
        Ok(Self {
            chosen: chosen.map_err(|why| Failure::Invalid(format!("the setting {SETTING:?} is wrong: {why}")))?,
            destination: of_destination(job),
            template: template.to_owned(),
            template_has_label: OnceLock::new(),
            formats_with_label: Mutex::default(),
        })
    }

    /// Applies a filter to a date or time, in the right zone. `zone` and `format` are the filter's arguments.
    pub fn apply<T: PartialEq>(
        &self,
        time: &str,
        zone: Option<&str>,
        format: Option<&str>,
        filter: impl Fn(&str) -> Result<T, String>,
    ) -> Result<T, Error> {
        let filter = |time: &str| filter(time).map_err(wrong);
        let zone = zone.map(named).transpose().map_err(wrong)?;
        let Some(instant) = Instant::parse(time) else {
            let result = filter(time)?;
            if zone.is_some() && time.len() > "2026-03-02".len() {
                return Err(wrong(
                    "the time has no offset, so `zone` cannot convert it: name the zone only in the first filter, or select a column with a time zone",
                ));
            }
            return Ok(result);
        };
        // The first and the last year stand for "always" and "never".
        if time.starts_with("0001") || time.starts_with("9999") {
            return filter(time);
        }
        if let Some(zone) = &zone {
            return filter(&instant.written_in(zone));
        }
        if format.is_some_and(|format| (instant.is_utc || format.contains("%H")) && self.format_has_label(format)) {
            return filter(&instant.written_in(&TimeZone::UTC));
        }
        if !instant.is_utc {
            return filter(time);
        }
        if let Some(zone) = &self.chosen {
            return filter(&instant.written_in(zone));
        }
        let zone = self.destination.as_ref().map_err(wrong)?;
        let local = filter(&instant.written_in(zone))?;
        let doubt = match zone.to_offset(instant.at) {
            offset if offset.is_zero() => return Ok(local),
            offset if offset.is_negative() && instant.is_midnight_in_utc() => {
                "the value is midnight in UTC, so it may stand for a date"
            }
            _ if self.template_has_label() => "the template labels a time as UTC",
            _ => return Ok(local),
        };
        if local == filter(time)? {
            return Ok(local);
        }
        let name = zone.iana_name().unwrap_or_default();
        Err(wrong(format!(
            "it is not clear which time zone is meant, because {doubt}: give the filter the argument zone=\"UTC\" or zone={name:?}"
        )))
    }

    fn format_has_label(&self, format: &str) -> bool {
        let mut known = self.formats_with_label.lock().unwrap_or_else(PoisonError::into_inner);
        known.get(format).copied().unwrap_or_else(|| *known.entry(format.to_owned()).or_insert(has_label(format)))
    }

    fn template_has_label(&self) -> bool {
        *self.template_has_label.get_or_init(|| {
            UNWRITTEN.as_ref().is_none_or(|unwritten| has_label(&unwritten.replace_all(&self.template, "")))
        })
    }
}

impl<'a> Instant<'a> {
    /// Reads by position, as the filters do, because the setting `replace` may have changed the punctuation.
    fn parse(time: &'a str) -> Option<Self> {
        let (minutes, rest) = time.split_at_checked("2026-03-02T08:15".len())?;
        let (seconds, offset) = rest.split_at(rest.find(['Z', 'z', '+', '-'])?);
        let (seconds, fraction) = seconds.split_at_checked(":00".len()).unwrap_or((":00", ""));
        let unix = format_time(&format!("{minutes}{seconds}{offset}"), "%s").ok()?;
        Some(Self {
            at: Timestamp::from_second(unix.parse().ok()?).ok()?,
            fraction,
            is_utc: !offset.contains(|digit| matches!(digit, '1'..='9')),
        })
    }

    fn is_midnight_in_utc(&self) -> bool {
        self.at.as_second() % 86_400 == 0 && !self.fraction.contains(|digit| matches!(digit, '1'..='9'))
    }

    fn written_in(&self, zone: &TimeZone) -> String {
        let offset = zone.to_offset(self.at);
        let (sign, minutes) = (if offset.is_negative() { '-' } else { '+' }, offset.seconds().abs() / 60);
        let fraction = self.fraction.get(1..).map_or_default(|digits| format!(".{digits}"));
        format!("{}{fraction}{sign}{:02}:{:02}", offset.to_datetime(self.at), minutes / 60, minutes % 60)
    }
}

fn has_label(text: &str) -> bool {
    UTC_LABEL.as_ref().is_none_or(|label| label.is_match(text))
}

fn named(name: &str) -> Result<TimeZone, String> {
    TimeZone::get(name).map_err(|_| format!("there is no time zone {name:?}: use UTC or a name such as Europe/Berlin"))
}

/// The host prefers its machine's zone rules, which may be newer than those that are compiled into this builder.
fn of_destination(job: &Job) -> Result<TimeZone, String> {
    let (name, local) = (job.time_zone(), job.local_time());
    let agrees = |zone: &TimeZone| Instant::parse(&local).is_some_and(|created| created.written_in(zone) == local);
    named(name).ok().filter(agrees).ok_or_else(|| {
        format!("this version of Waybill has other rules for {name} than this machine: convert the time in the query")
    })
}
