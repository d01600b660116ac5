//! Searches as people type them: `partner:acme state:unknown since:monday`, or just a key or a file's name.

use std::collections::BTreeSet;

use jiff::ToSpan as _;
use time::OffsetDateTime;
use waybill_rules::job::status::Status;
use waybill_rules::zone::{Zone, instant};
use waybill_store::{DestinationState, JobSearch, Timestamp};

use crate::destinations::DestinationSummary;
use crate::{ids, words};

const QUALIFIERS: [&str; 7] = ["partner:", "destination:", "state:", "since:", "before:", "key:", "by:"];
const WEEKDAYS: [&str; 7] = ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];
const MOST_BYTES: usize = 1000;

/// A job must match every kind of qualifier. Among several states, and among several partners and destinations, one match
/// is enough.
pub fn parse(
    text: &str,
    destinations: &[DestinationState],
    zone: &Zone,
    now: OffsetDateTime,
) -> Result<JobSearch, String> {
    let (mut search, mut plain) = (JobSearch::default(), Vec::new());
    for (qualifier, value) in terms(text)? {
        let is_first = match qualifier.to_lowercase().as_str() {
            "" => {
                plain.push(value);
                continue;
            }
            _ if value.is_empty() => return Err(format!("`{qualifier}:` needs a value right after its colon")),
            "state" | "status" => {
                search.filter.statuses.extend(value.split(',').map(words::status).collect::<Result<Vec<_>, _>>()?);
                continue;
            }
            kind @ ("partner" | "destination") => {
                let is_meant = |one: &&DestinationState| {
                    (if kind == "partner" { &one.partner } else { &one.name }).to_lowercase() == value.to_lowercase()
                };
                let meant: Vec<_> = destinations.iter().filter(is_meant).map(|one| one.id).collect();
                if meant.is_empty() {
                    return Err(format!("this tenant has no {kind} {value:?}"));
                }
                search.destinations.extend(meant);
                continue;
            }
            "since" => search.since.replace(moment(&value, zone, now)?).is_none(),
            "before" => search.before.replace(moment(&value, zone, now)?).is_none(),
            "key" => search.filter.delivery_key.replace(value).is_none(),
            "by" => search.filter.created_by.replace(value).is_none(),
            _ => {
                return Err(format!(
                    "`{qualifier}:` is none of {} Put a name that has a colon in quotes",
                    QUALIFIERS.join(" ")
                ));
            }
        };
        if !is_first {
            return Err(format!("`{qualifier}:` can be given only once"));
        }
    }
    search.text = Some(plain.join(" ")).filter(|text| !text.is_empty());
    search.ids = search.text.as_ref().filter(|text| text.len() >= 8).and_then(|text| ids::range(text).ok());
    Ok(search)
}

/// The terms that a search field can offer.
pub fn completions(destinations: &[DestinationSummary]) -> Vec<String> {
    let term = |kind: &str, name: &str| {
        if name.contains(' ') { format!("{kind}:\"{name}\"") } else { format!("{kind}:{name}") }
    };
    let places: BTreeSet<_> =
        destinations.iter().flat_map(|one| [term("partner", &one.partner), term("destination", &one.name)]).collect();
    let states =
        Status::ALL.iter().map(|status| term("state", &status.as_str().trim_start_matches("Outcome").to_lowercase()));
    let times = ["today", "yesterday", "monday", "1h", "7d"]
        .into_iter()
        .flat_map(|time| [term("since", time), term("before", time)]);
    QUALIFIERS.map(str::to_owned).into_iter().chain(states).chain(places).chain(times).collect()
}

/// Each word with its qualifier, which is empty if it has none. Quotes, also typographic ones, keep blanks and colons.
fn terms(text: &str) -> Result<Vec<(String, String)>, String> {
    if text.len() > MOST_BYTES {
        return Err(format!("a search has at most {MOST_BYTES} bytes"));
    }
    let (mut all, mut term, mut is_quoted) = (Vec::new(), (String::new(), String::new()), false);
    for character in text.chars().chain([' ']) {
        match character {
            '"' | '“' | '”' | '„' => is_quoted = !is_quoted,
            ':' if !is_quoted && term.0.is_empty() && !term.1.is_empty() => term.0 = std::mem::take(&mut term.1),
            _ if !is_quoted && character.is_whitespace() => all.push(std::mem::take(&mut term)),
            _ => term.1.push(character),
        }
    }
    all.retain(|(qualifier, value)| !qualifier.is_empty() || !value.is_empty());
    if is_quoted { Err("a quote is not closed".to_owned()) } else { Ok(all) }
}

fn moment(text: &str, zone: &Zone, now: OffsetDateTime) -> Result<OffsetDateTime, String> {
    let (local, word) = (zone.at(now), text.to_lowercase());
    let days_ago = |days: i8| local.checked_sub(days.days()).and_then(|day| day.start_of_day()).ok();
    let day =
        match (word.as_str(), WEEKDAYS.iter().zip(0..).find(|(name, _)| word.len() >= 3 && name.starts_with(&word))) {
            ("today", _) => days_ago(0),
            ("yesterday", _) => days_ago(1),
            (_, Some((_, index))) => days_ago((local.weekday().to_monday_zero_offset() + 7 - index) % 7),
            _ => text
                .parse::<jiff::civil::DateTime>()
                .and_then(|time| time.to_zoned_datetime(local.time_zone().clone()))
                .ok(),
        };
    let exact = Timestamp::try_from(text.to_owned()).ok().map(|time| time.0);
    let ago = || now.checked_sub(humantime::parse_duration(&word).ok()?.try_into().ok()?);
    let found = exact.or(day.as_ref().map(instant)).or_else(ago).filter(|time| time.year() > 0);
    found.ok_or_else(|| {
        format!("{text:?} is no time; write today, yesterday, monday, 2h, 7d, 2026-12-01 or 2026-12-01T06:00")
    })
}

#[cfg(test)]
mod tests {
    use time::macros::datetime;

    use super::*;

    fn on_friday_in_tokyo(text: &str) -> Result<JobSearch, String> {
        parse(text, &[], &"Asia/Tokyo".to_owned().try_into().unwrap(), datetime!(2026-12-24 20:00 UTC))
    }

    #[test]
    fn days_begin_in_the_readers_zone() {
        for (text, time) in [
            ("today", datetime!(2026-12-25 0:00 +9)),
            ("Monday", datetime!(2026-12-21 0:00 +9)),
            ("sat", datetime!(2026-12-19 0:00 +9)),
            ("2h", datetime!(2026-12-24 18:00 UTC)),
            ("2026-12-01T06:00", datetime!(2026-12-01 6:00 +9)),
        ] {
            assert_eq!(on_friday_in_tokyo(&format!("since:{text}")).unwrap().since, Some(time), "{text}");
        }
    }

    #[test]
    fn what_is_not_understood_is_refused_and_never_widens_the_search() {
        for text in [
            "stat:failed",
            "state:",
            "state:lost",
            "partner:nobody",
            "since:soon",
            "since:99999y",
            "key:a key:b",
            "\"open",
        ] {
            assert!(on_friday_in_tokyo(text).is_err(), "{text}");
        }
        assert_eq!(on_friday_in_tokyo("“a:b  c”\u{a0}").unwrap().text.unwrap(), "a:b  c");
    }
}
