//! Reads the days off from a file as people save it: a list of dates, a table, or iCalendar.
//!
//! No message quotes the file, because someone may have configured the path of a credential by mistake. An ambiguous
//! line, which might mean more or other days than the ones read, is refused.

use std::collections::BTreeSet;

use jiff::civil::Date;

use crate::calendar::is_day_off;
use crate::text::{self, NotText};

/// The dates are stored with each schedule, and given to each call of a plugin.
const MOST_DAYS: usize = 2000;
const TOO_MANY: &str = "a calendar can have at most 2000 days off; remove those of past years";
const A_RANGE: &str =
    "this line seems to have a range of days; give each day off a line of its own, and put # before a comment";

/// Returns each day off as `2026-12-25`, or as `12-25` for every year.
pub fn days_off(bytes: &[u8]) -> Result<BTreeSet<String>, NotText> {
    // Only the dates are read, so the names beside them may be in any code page.
    let text = text::from_utf8_or_marked(bytes).replace("\r\n", "\n").replace('\r', "\n");
    text::refuse_nul(&text)?;
    let (mut days, mut events) = (BTreeSet::new(), Events::default());
    let is_icalendar = text.trim_start().starts_with("BEGIN:VCALENDAR");
    for (line, number) in text.lines().zip(1..) {
        let found = if is_icalendar { events.read(line) } else { of_line(line, days.is_empty()).map(Vec::from_iter) };
        days.extend(found.map_err(|what| NotText { line: number, what })?);
        if days.len() > MOST_DAYS {
            return Err(NotText { line: number, what: TOO_MANY });
        }
    }
    let at_end = |what| Err(NotText { line: text.lines().count().max(1), what });
    if is_icalendar && !text.trim_end().ends_with("END:VCALENDAR") {
        return at_end("the file ends before END:VCALENDAR; copy it again");
    }
    if days.is_empty() { at_end("the file has no date; write one per line, such as 2026-12-25") } else { Ok(days) }
}

/// Finds the date in any column of a line. A line before the first date is a header if its only numbers are years.
fn of_line(line: &str, may_be_header: bool) -> Result<Option<String>, &'static str> {
    let line = line.split('#').next().unwrap_or_default();
    let words = line.split(|one: char| one.is_whitespace() || ",;|\"".contains(one)).filter(|word| !word.is_empty());
    let dates: BTreeSet<String> = words.clone().filter_map(|word| date(word.trim_end_matches(':'))).collect();
    let is_header = may_be_header
        && line
            .split(|one: char| !one.is_ascii_digit())
            .all(|number| number.is_empty() || (number.len() == 4 && number.starts_with("20")));
    let is_range = |word: &str| {
        ["..", "–", "—", "/"]
            .iter()
            .filter_map(|joint| word.split_once(joint))
            .any(|(first, last)| date(first).or(date(last)).is_some())
    };
    match dates.len() {
        0 if words.clone().any(is_range) => Err(A_RANGE),
        0 if is_header || words.count() == 0 => Ok(None),
        0 => Err(
            "this line has no valid date; write 2026-12-25, 25.12.2026, or 12-25 for every year, and put # before a comment",
        ),
        1 if dates.iter().any(|day| has_range(line, day)) => Err(A_RANGE),
        1 => Ok(dates.into_iter().next()),
        _ => Err("this line has several dates; give each day off a line of its own, and remove other dates"),
    }
}

/// True if the line's one date, `day`, is joined to another day, or if the line has another day without its year.
fn has_range(line: &str, day: &str) -> bool {
    const JOINTS: [&str; 21] = [
        "-", "–", "—", "..", "...", "/", "&", "+", "to", "through", "thru", "till", "until", "and", "bis", "und", "au",
        "et", "al", "tot", "t/m",
    ];
    let own = day.rsplit('-').next().and_then(|number| number.parse::<u8>().ok());
    let is_other_day = |word: &&str| {
        let numbers: Vec<_> =
            word.split(|one: char| !one.is_ascii_digit()).filter_map(|number| number.parse::<u8>().ok()).collect();
        numbers.iter().any(|number| (1..=31).contains(number)) && !numbers.iter().any(|number| Some(*number) == own)
    };
    let is_joint = |word: &&str| JOINTS.contains(&word.to_lowercase().as_str());
    let words: Vec<_> =
        line.split(|one: char| one.is_whitespace() || ",;|\"".contains(one)).filter(|word| !word.is_empty()).collect();
    let Some(at) = words.iter().position(|word| date(word.trim_end_matches(':')).is_some()) else { return false };
    let before: Vec<_> = words.iter().take(at).rev().copied().collect();
    [before.as_slice(), words.get(at + 1..).unwrap_or_default()].iter().any(|side| match side {
        [joint, rest @ ..] if is_joint(joint) => {
            // A dash can also precede a name, as in "- 2. Weihnachtstag". The number in such a name is far from the
            // day.
            let is_name = |word: &&str| {
                rest.len() > 1
                    && own > Some(5)
                    && word
                        .trim_end_matches(|one: char| !one.is_ascii_digit())
                        .parse()
                        .is_ok_and(|number: u8| number <= 2 && own < Some(27))
            };
            rest.iter().take(2).any(|word| is_other_day(word) && !is_name(word))
        }
        [word, ..] => {
            is_other_day(word) && word.matches(['.', '-', '–']).count() + usize::from(word.starts_with(['-', '–'])) > 1
        }
        [] => false,
    })
}

/// Dates with slashes are not read, because 03/04/2026 is another day in each country.
fn date(word: &str) -> Option<String> {
    let iso = match word.split('.').collect::<Vec<_>>()[..] {
        [day, month, year] if year.len() == 4 => format!("{year}-{month:0>2}-{day:0>2}"),
        _ => word.to_owned(),
    };
    (iso.len() <= 10 && is_day_off(&iso)).then_some(iso)
}

/// Follows the lines of an iCalendar file (RFC 5545) whose events last whole days and do not repeat.
#[derive(Default)]
struct Events {
    /// The components that the line is in, outermost first.
    within: Vec<String>,
    start: Option<Date>,
    /// The first day after the event.
    end: Option<Date>,
    is_canceled: bool,
}

impl Events {
    /// Returns the days of the event that ends with this line.
    fn read(&mut self, line: &str) -> Result<Vec<String>, &'static str> {
        let line = line.trim_end().to_ascii_uppercase();
        let (name, value) = (line.split([';', ':']).next(), line.rsplit(':').next().unwrap_or_default());
        let in_event = self.within.last().is_some_and(|component| component == "VEVENT");
        let day = || {
            let day = Some(value).filter(|value| value.len() == 8).and_then(|value| value.parse::<Date>().ok());
            day.ok_or("a day off must be an event that lasts the whole day, as with DTSTART;VALUE=DATE:20261225")
        };
        match name.unwrap_or_default() {
            "BEGIN" => self.within.push(value.to_owned()),
            "END" => {
                self.within.pop();
                if in_event {
                    return self.finish();
                }
            }
            "DTSTART" if in_event => self.start = Some(day()?),
            "DTEND" if in_event => self.end = Some(day()?),
            "STATUS" if in_event => self.is_canceled = value == "CANCELLED",
            "DURATION" if in_event && value != "P1D" => return Err("write the end of this event as DTEND"),
            "RRULE" | "RDATE" if in_event => {
                return Err(
                    "recurring events are not supported; export each date as its own event, or write one date per line",
                );
            }
            _ => {}
        }
        Ok(Vec::new())
    }

    fn finish(&mut self) -> Result<Vec<String>, &'static str> {
        let (start, end) = (self.start.take().ok_or("this event has no DTSTART")?, self.end.take());
        if std::mem::take(&mut self.is_canceled) {
            return Ok(Vec::new());
        }
        let next = |day: &Date| day.tomorrow().ok().filter(|next| end.is_some_and(|end| *next < end));
        Ok(std::iter::successors(Some(start), next).take(MOST_DAYS + 1).map(|day| day.to_string()).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bytes: &[u8]) -> String {
        days_off(bytes).map_or_else(|fault| fault.to_string(), |days| Vec::from_iter(days).join(" "))
    }

    fn icalendar(event: &str) -> Vec<u8> {
        let zone =
            "BEGIN:VTIMEZONE\nBEGIN:STANDARD\nDTSTART:19701025T030000\nRRULE:FREQ=YEARLY\nEND:STANDARD\nEND:VTIMEZONE";
        format!("BEGIN:VCALENDAR\n{zone}\nBEGIN:VEVENT\n{event}\nEND:VEVENT\nEND:VCALENDAR\n").into_bytes()
    }

    #[test]
    fn files_are_read_as_people_save_them() {
        let utf16: Vec<u8> =
            "\u{feff}Date\tName\r\n2027-03-26\tGood Friday\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        for (file, days) in [
            (&b"# Bank 2027\n\n2027-03-26 # Friday\n12-25: Christmas"[..], "12-25 2027-03-26"),
            (b"\xef\xbb\xbfname,date\r\n\"Friday, Good\",\"2027-03-26\"\r\n,\r\n", "2027-03-26"),
            (b"sep=;\rTag;Datum\rMari\xe4 Himmelfahrt;15.8.2027\r", "2027-08-15"),
            (&utf16, "2027-03-26"),
            (
                b"Feiertage 2027\n2027-05-01 - 1. Mai\n26.12.2027 - 2. Weihnachtstag\n7;2027-10-03;1",
                "2027-05-01 2027-10-03 2027-12-26",
            ),
            (&icalendar("DTSTART;VALUE=DATE:20271231\nDTEND;VALUE=DATE:20280102"), "2027-12-31 2028-01-01"),
            (&icalendar("DTSTART:20271231\nBEGIN:VALARM\nDURATION:PT5M\nEND:VALARM"), "2027-12-31"),
        ] {
            assert_eq!(read(file), days);
        }
    }

    #[test]
    fn what_could_be_misread_is_refused_at_its_line() {
        for (file, said) in [
            (&b"date\n03/04/2027"[..], "line 2: this line has no valid date"),
            (b"2027-02-30", "line 1: this line has no valid date"),
            (b"2027-03-26\nEaster Monday", "line 2: this line has no valid date"),
            (b"2027-12-24 - 2027-12-26", "line 1: this line has several dates"),
            (b"24.12. - 26.12.2027", "line 1: this line seems to have a range"),
            (b"24.12.;26.12.2027;Weihnachten", "line 1: this line seems to have a range"),
            (b"2027-12-24..2027-12-31", "line 1: this line seems to have a range"),
            (b"2027-12-24 to 26", "line 1: this line seems to have a range"),
            (b"2027-12-24 -26", "line 1: this line seems to have a range"),
            (b"2027-12-31 bis 2. Januar", "line 1: this line seems to have a range"),
            (b"2027-12-24 through Dec 26", "line 1: this line seems to have a range"),
            (b"", "line 1: the file has no date"),
            (b"PK\x03\x04\0\0", "line 1: it has a NUL"),
            (b"BEGIN:VCALENDAR\nBEGIN:VEVENT", "line 2: the file ends before"),
            (&icalendar("DTSTART:20271231\nRRULE:FREQ=YEARLY"), "line 10: recurring events"),
            (&icalendar("DTSTART:20271230T230000Z"), "line 9: a day off must be"),
            (&icalendar("DTSTART:20271231\nDTEND:99991231"), "line 11: a calendar can have at most"),
        ] {
            assert!(read(file).starts_with(said), "{said}: {}", read(file));
        }
    }
}
