//! The host's side of the placeholders for times and parameters: their values, and what a name needs of a job.

use serde_json::Value;
use time::OffsetDateTime;

use crate::calendar::DestinationCalendar;
use crate::placeholders::{Calendar, Placeholder, PlaceholderValues};
use crate::schedule::PERIOD;
use crate::zone::Zone;

/// The values for a job with this time and scope. They are those that a plugin finds in its job.
pub fn of_job(
    at: OffsetDateTime,
    zone: &Zone,
    scope: &Value,
    calendar: Option<&DestinationCalendar>,
) -> PlaceholderValues {
    let mut time = zone.rfc_3339(at);
    time.insert_str(time.len().saturating_sub("+00:00".len()), &format!(".{:03}", at.millisecond()));
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    PlaceholderValues {
        time,
        day_serial: None,
        scope: scope.as_object().into_iter().flatten().map(|(name, value)| (name.clone(), text(value))).collect(),
        calendar: calendar.map_or_default(|calendar| calendar.days_off.clone()),
    }
}

/// The parameters that the placeholders of a text need.
pub fn parameters_in(text: &str) -> Vec<String> {
    placeholders_in(text).iter().filter_map(|placeholder| placeholder.parameter().map(str::to_owned)).collect()
}

/// True if an edit of the job's scope or of the calendar can change what the text stands for.
pub fn may_change(text: &str) -> bool {
    placeholders_in(text).iter().any(|one| one.parameter().is_some() || one.counts_working_days())
}

/// True if a placeholder of the text needs a working day beyond the end of the calendar.
pub fn is_beyond_calendar(text: &str, values: &PlaceholderValues) -> bool {
    placeholders_in(text).iter().any(|one| one.fill(values).is_err_and(|why| why.contains(Calendar::ENDED)))
}

fn placeholders_in(text: &str) -> Vec<Placeholder> {
    let text = text.replace("{{", "");
    text.split('{').skip(1).filter_map(|piece| Placeholder::parse(piece.split_once('}')?.0)?.ok()).collect()
}

/// A scope with which the placeholders of these texts can be tried. Each parameter gets another value.
pub fn sample_scope<'a>(texts: impl IntoIterator<Item = &'a str>) -> Value {
    let value = |name: &str| match PERIOD.iter().position(|bound| *bound == name) {
        Some(index) => format!("2026-03-0{}T08:15:00Z", index + 1),
        None => format!("a{name:.20}1"),
    };
    texts.into_iter().flat_map(parameters_in).map(|name| (name.clone(), value(&name))).collect()
}

/// Fills in the times and parameters of the built-in destination's setting `name`, to tell whether two deliveries would
/// get the same name before any plugin has named them. Other placeholders stay as they are.
pub fn filled_name(setting: &str, values: &PlaceholderValues) -> String {
    let mut pieces = setting.split('{');
    let start = pieces.next().unwrap_or_default().to_owned();
    pieces.fold(start, |name, piece| {
        let filled = piece
            .split_once('}')
            .and_then(|(written, rest)| Some(Placeholder::parse(written)?.ok()?.fill(values).ok()? + rest));
        name + &filled.unwrap_or_else(|| format!("{{{piece}"))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use time::macros::datetime;

    use super::*;
    use crate::placeholders::{add_days, format_time};

    fn filled(written: &str, value: &str) -> Result<String, String> {
        let days_off = Calendar::new(["saturday", "sunday", "12-25", "2026-12-28"]);
        let (zone, calendar) =
            ("Europe/Berlin".to_owned().try_into()?, DestinationCalendar { days_off, last_year: None });
        let scope = json!({ "period_start": value, "x": value, "number": 7 });
        let values = of_job(datetime!(2026-12-24 23:30:05.0429 UTC), &zone, &scope, Some(&calendar));
        Placeholder::parse(written).ok_or("another kind")??.fill(&values)
    }

    #[test]
    fn placeholders_count_days_in_the_destinations_zone_and_calendar() {
        for (written, text) in [
            ("date", "20261225"),
            ("date-1", "20261224"),
            ("date+7d:%y%j %H", "27001 00"),
            ("date+1wd", "20261229"),
            ("date+0wd", "20261229"),
            ("date-0wd", "20261224"),
            ("date-2wd", "20261223"),
            ("time:%S.%3f", "05.042"),
            ("date:%s%3f", "1798155005042"),
            ("period_start", "20240301"),
            ("period_start-1", "20240229"),
            ("period_start-0wd", "20240301"),
            ("period_start:%s.%3f", "1709271000.000"),
            ("scope.number", "7"),
        ] {
            assert_eq!(filled(written, "2024-03-01T00:00:00-05:30").as_deref(), Ok(text), "{written}");
        }
        for (written, why) in [
            ("date+1w", "{date+1wd}"),
            ("date - 1", "{date-1}"),
            ("date+1:%s", "needs a time with an offset"),
            ("date:%B", "write the format"),
            ("period_start", "not a date"),
            ("scope.x:3", "must name a parameter"),
            ("dates", "another kind"),
        ] {
            assert!(filled(written, "2026-02-30").unwrap_err().contains(why), "{written}");
        }
        let missing = filled("period_end", "2026-02-30").unwrap_err();
        assert_eq!(crate::stored_text::parse_unfilled_placeholder(&missing), Some("period_end"));
    }

    #[test]
    fn a_parameter_is_one_plain_word_of_a_name() {
        assert_eq!(filled("scope.x", "Köln_2.a-b").as_deref(), Ok("Köln_2.a-b"));
        for value in ["", "..", ".a", "-a", "a.", "a/b", "a\\b", "a b", "a\nb", "a*b", "a\u{202e}b", &"a".repeat(101)] {
            assert!(filled("scope.x", value).is_err(), "{value:?}");
        }
        assert_eq!(parameters_in("{{scope.a}}{scope.b}{period_end-1}{date}{key}"), ["b", "period_end"]);
    }

    #[test]
    fn the_arithmetic_of_days_agrees_with_that_of_a_library() {
        let weekdays = Calendar::default();
        for days in (-32_000..32_000).step_by(37) {
            let at = datetime!(2026-01-01 12:00 UTC) + time::Duration::days(i64::from(days));
            let date = add_days("2026-01-01", days).unwrap();
            assert_eq!(date, at.date().to_string());
            let expected = format!("{} {:03}", at.unix_timestamp(), at.ordinal());
            assert_eq!(format_time(&format!("{date}T12:00:00Z"), "%s %j"), Ok(expected));
            assert_eq!(weekdays.is_working_day(&date), Ok(at.weekday().number_from_monday() < 6));
        }
    }
}
