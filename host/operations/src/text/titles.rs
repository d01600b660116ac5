//! Makes a readable title for a delivery, such as `acme, Tuesday's orders at 06:00 CET`.
//!
//! A key that a person chose is a good name, and is kept. A key that Waybill generated is put into words. Such a title
//! is for reading only: several deliveries can share it, and it changes as the days pass.

use time::macros::format_description;
use time::{OffsetDateTime, PrimitiveDateTime};
use waybill_rules::job::delivery_key::partner_key;
use waybill_rules::zone::Zone;

use crate::text::words::{bounded, is_generated_key};

/// The most characters of a key or a destination's name.
const LONGEST: usize = 200;
/// The name that `partner add` gives every schedule. It tells a reader nothing.
pub(crate) const DEFAULT_SCHEDULE: &str = "main";
/// The same for a query.
pub const DEFAULT_QUERY: &str = "rows";

/// The words that follow "rows" to name their query. They are empty for the default query.
pub(crate) fn of_query(query: &str) -> String {
    if query == DEFAULT_QUERY { String::new() } else { format!(" of the query \"{query}\"") }
}
/// Names of schedules that say how often they run, and not what they send.
const RHYTHMS: [&str; 7] = ["hourly", "daily", "nightly", "weekly", "monthly", "quarterly", "yearly"];

/// The destination's name, and the delivery's. `created` is when its first job was created, and counts only for a key
/// without any meaning. Days are those of `zone`, as seen at the time `now`.
pub fn title(destination: &str, key: &str, created: OffsetDateTime, zone: &Zone, now: OffsetDateTime) -> String {
    format!("{}, {}", bounded(destination, LONGEST), name(key, created, zone, now))
}

/// The title without the destination, such as `Tuesday's orders at 06:00 CET` or `PO-4711`.
pub fn name(key: &str, created: OffsetDateTime, zone: &Zone, now: OffsetDateTime) -> String {
    let known = partner_key(key);
    let in_words = match scheduled(known) {
        Some((DEFAULT_SCHEDULE, at)) => dated("file", at, zone, now),
        Some((schedule, at)) if RHYTHMS.contains(&schedule) => dated(&format!("{schedule} file"), at, zone, now),
        Some((schedule, at)) => dated(schedule, at, zone, now),
        None if is_generated_key(known) => {
            format!("file from {} at {}", day(created, zone, now), zone.at(created).strftime("%R %Z"))
        }
        None => return bounded(key, LONGEST),
    };
    // A resend or a file of a set has its own part after a slash.
    let own = key.split_once('/').map(|(_, own)| format!(" ({})", own.replacen("resend-", "resend ", 1)));
    bounded(&(in_words + &own.unwrap_or_default()), LONGEST)
}

/// True if Waybill generated this key, for a scheduled run or for a job that was given none.
pub fn is_generated(key: &str) -> bool {
    let known = partner_key(key);
    is_generated_key(known) || scheduled(known).is_some()
}

/// True if a file's name contains the key of its delivery, and that key was generated.
pub fn has_generated_key(file: &str, key: &str) -> bool {
    is_generated(key) && file.contains(partner_key(key))
}

/// The key of a piece, or only its number if the key of its run was generated.
pub(crate) fn piece(key: &str) -> String {
    let number = key.rsplit_once("-p").filter(|(run, _)| is_generated(run)).map(|(_, number)| number);
    number.map_or_else(
        || crate::text::words::quoted(key, LONGEST),
        |number| format!("piece {}", number.trim_start_matches('0')),
    )
}

/// Such as `Tuesday's orders at 06:00 CET` or `1 January orders at 06:00 CET`. The time tells the runs of one day apart.
pub(crate) fn dated(what: &str, at: OffsetDateTime, zone: &Zone, now: OffsetDateTime) -> String {
    let day = day(at, zone, now);
    let possessive = if day.starts_with(char::is_alphabetic) { "'s" } else { "" };
    format!("{day}{possessive} {what} at {}", zone.at(at).strftime("%R %Z"))
}

/// A weekday is enough for today and the six days before it.
pub fn day(at: OffsetDateTime, zone: &Zone, now: OffsetDateTime) -> String {
    let (date, today) = (zone.at(at).date(), zone.at(now).date());
    let format = match date.duration_until(today).as_hours() / 24 {
        0..7 => "%A",
        _ if date.year() == today.year() => "%-d %B",
        _ => "%-d %B %Y",
    };
    date.strftime(format).to_string()
}

/// The schedule and the run that a key of `Schedule::default_key` names.
fn scheduled(key: &str) -> Option<(&str, OffsetDateTime)> {
    let (rest, mark) = key.rsplit_once('-')?;
    let (schedule, run) = rest.rsplit_once('-')?;
    let run = PrimitiveDateTime::parse(run, format_description!("[year][month][day]T[hour][minute][second]Z")).ok()?;
    (mark.len() == 8 && mark.bytes().all(|digit| digit.is_ascii_hexdigit())).then(|| (schedule, run.assume_utc()))
}

#[cfg(test)]
mod tests {
    use time::macros::datetime;

    use super::*;

    #[test]
    fn a_machines_key_is_put_into_words_and_a_persons_stays() {
        let berlin = Zone::try_from("Europe/Berlin".to_owned()).unwrap();
        let (created, now) = (datetime!(2027-01-08 08:00 UTC), datetime!(2027-01-08 12:00 UTC));
        for (key, called) in [
            ("orders-20270105T050000Z-634cbfee", "Tuesday's orders at 06:00 CET"),
            ("late-orders-20270104T233000Z-634cbfee", "Tuesday's late-orders at 00:30 CET"),
            ("daily-20270105T050000Z-634cbfee/resend-1", "Tuesday's daily file at 06:00 CET (resend 1)"),
            ("orders-20270101T050000Z-634cbfee", "1 January orders at 06:00 CET"),
            ("orders-20270109T050000Z-634cbfee", "9 January orders at 06:00 CET"),
            ("orders-20261229T050000Z-634cbfee", "29 December 2026 orders at 06:00 CET"),
            ("6f1c185c50004a4b8e0d3c1f9a7b2e55", "file from Friday at 09:00 CET"),
            ("main-20270105T050000Z-634cbfee", "Tuesday's file at 06:00 CET"),
            ("main-20270105T134527Z-634cbfee", "Tuesday's file at 14:45 CET"),
            ("PO-4711", "PO-4711"),
            ("PO-4711/resend-1", "PO-4711/resend-1"),
            ("orders-20270105T050000Z-eu", "orders-20270105T050000Z-eu"),
        ] {
            assert_eq!(title("acme", key, created, &berlin, now), format!("acme, {called}"));
        }
    }
}
