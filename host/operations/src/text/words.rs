//! Formats times, states, counts and quoted text for use in sentences.

use time::OffsetDateTime;
use waybill_rules::job::status::{FailureReason, Status};
pub use waybill_rules::text::{counted, grouped, period};
use waybill_rules::zone::Zone;
use waybill_store::DestinationPause;

/// A time of the database, in UTC to the second.
pub fn at(time: OffsetDateTime) -> String {
    waybill_store::Timestamp(time).to_string()
}

/// Parses a job's state as people type it.
pub fn status(typed: &str) -> Result<Status, String> {
    let others = [
        ("unknown", Status::OutcomeUnknown),
        ("cancelled", Status::Canceled),
        ("delivered", Status::Completed),
        ("waiting", Status::Queued),
    ];
    let mut names = Status::ALL.iter().map(|status| (status.as_str(), *status)).chain(others);
    names.find(|(name, _)| same_word(name, typed)).map(|(_, status)| status).ok_or_else(|| {
        format!("the states are {}", Status::ALL.iter().map(|status| status.as_str()).collect::<Vec<_>>().join(", "))
    })
}

/// True if they differ only in case, blanks, hyphens and underscores.
pub fn same_word(name: &str, typed: &str) -> bool {
    typed
        .replace(|character: char| character.is_whitespace() || "-_".contains(character), "")
        .eq_ignore_ascii_case(name)
}

/// Formats a state such as `Running` or `Failed/NotDelivered`.
pub fn state(status: Status, reason: Option<FailureReason>) -> String {
    reason.map_or_else(|| status.to_string(), |reason| format!("{status}/{reason}"))
}

/// An error's text as a sentence.
pub fn sentence(text: &str) -> String {
    let mut characters = text.chars();
    let Some(first) = characters.next() else { return String::new() };
    stopped(&format!("{}{}", first.to_uppercase(), characters.as_str()))
}

/// Ends quoted text with a full stop, unless it already ends with a punctuation mark.
pub fn stopped(text: &str) -> String {
    let text = text.trim_end_matches(['.', ' ']);
    let stop = if text.is_empty() || text.ends_with(['?', '!', '…']) { "" } else { "." };
    format!("{text}{stop}")
}

/// Joins several clauses into one sentence. After a question or an exclamation a new sentence begins.
pub(crate) fn joined(things: &[String]) -> String {
    let mut said = String::new();
    for thing in things.iter().map(|thing| thing.trim_end_matches(['.', ' '])) {
        let new_sentence = said.ends_with(['?', '!']);
        let mut characters = thing.chars();
        match characters.next() {
            Some(first) if new_sentence => said.extend([' '].into_iter().chain(first.to_uppercase()).chain(characters)),
            Some(_) if said.is_empty() => said.push_str(thing),
            Some(_) => said.extend(["; ", thing]),
            None => {}
        }
    }
    stopped(&said)
}

/// Why the jobs of an unreachable destination wait. The text names no cause, because only the jobs record theirs.
pub fn why_unreachable(pause: &DestinationPause) -> String {
    let left = pause.left.as_secs() + u64::from(pause.left.subsec_nanos() > 0);
    let tries = if pause.failures > 1 { format!("{} tries", pause.failures) } else { "try".to_owned() };
    let next = match left {
        0 => "due now".to_owned(),
        1..120 => format!("in {left} s"),
        _ => format!("in {} min", left.div_ceil(60)),
    };
    format!("the last {tries} failed, and the next is {next}")
}

/// A time as people say it, such as `Tuesday 5 January, 06:02 CET`. It has the year unless that is the year of `now`.
pub fn day_and_time(time: OffsetDateTime, zone: &Zone, now: OffsetDateTime) -> String {
    let time = zone.at(time);
    let format = if time.year() == zone.at(now).year() { "%A %-d %B, %R %Z" } else { "%A %-d %B %Y, %R %Z" };
    time.strftime(format).to_string()
}

/// Rewrites the times that [`at`] has put into a text as people in this zone say them.
pub fn with_times_in(text: &str, zone: &Zone) -> String {
    const LENGTH: usize = "2027-01-05 05:02:00Z".len();
    text.match_indices('Z').fold(text.to_owned(), |rewritten, (index, _)| {
        let written = (index + 1).checked_sub(LENGTH).and_then(|start| text.get(start..=index)).unwrap_or_default();
        match waybill_store::Timestamp::try_from(written.replace(' ', "T")) {
            Ok(time) => rewritten.replace(written, &zone.at(time.0).strftime("%-d %B %Y, %R %Z").to_string()),
            Err(_) => rewritten,
        }
    })
}

/// True if the host made this delivery key, so that it means nothing to a person.
pub fn is_generated_key(key: &str) -> bool {
    key.len() == 32 && uuid::Uuid::try_parse(key).is_ok()
}

/// The beginning of a digest.
pub fn short(digest: &str) -> String {
    digest.chars().take(12).collect::<String>() + "…"
}

/// Makes text from outside safe to print: one line of bounded length, with bidirectional controls made visible. A partner's
/// server or a plugin may have written it, and a terminal obeys control characters.
pub fn bounded(text: &str, most: usize) -> String {
    let printable = |character: char| if character.is_control() { ' ' } else { character };
    let mut short: String = text.chars().take(most).map(printable).collect();
    if text.chars().nth(most).is_some() {
        short.push('…');
    }
    waybill_rules::shown::visible(&short).into_owned()
}

/// Like [`bounded`], for a key, a name or a reason inside a sentence, where its backticks must not make code.
pub fn quoted(text: &str, most: usize) -> String {
    waybill_rules::shown::literal(&bounded(text, most))
}

/// Like [`bounded`], with a limit on the words. It also limits the characters, because one word can be huge.
pub fn shortened(text: &str, most_words: usize) -> String {
    let mut words = text.split_whitespace();
    let kept = words.by_ref().take(most_words).collect::<Vec<_>>().join(" ");
    bounded(&if words.next().is_some() { kept + "…" } else { kept }, most_words * 12)
}

/// A line of a file as a preview shows it.
/// Control characters other than tabs become their pictures, because some formats use them as separators.
pub(crate) fn shown_line(line: &str) -> String {
    const LONGEST_LINE: usize = 1000;
    let pictured = |character: char| match character {
        '\0'..' ' if character != '\t' => char::from_u32(0x2400 + u32::from(character)).unwrap_or(' '),
        other => other,
    };
    line.chars().take(LONGEST_LINE).map(pictured).chain(line.chars().nth(LONGEST_LINE).map(|_| '…')).collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn foreign_text_becomes_one_bounded_line() {
        assert_eq!(bounded("a\u{1b}[2Jb\nc", 80), "a [2Jb c");
        assert_eq!(bounded("abcdef", 3), "abc…");
        assert_eq!(bounded("äöü", 3), "äöü");
    }

    #[test]
    fn a_period_has_its_largest_whole_unit() {
        for (seconds, said) in
            [(1, "1 second"), (90, "90 seconds"), (120, "2 minutes"), (3_600, "1 hour"), (172_800, "2 days")]
        {
            assert_eq!(period(Duration::from_secs(seconds)), said);
        }
    }

    #[test]
    fn an_errors_text_becomes_a_sentence() {
        assert_eq!(sentence("there is no such job"), "There is no such job.");
        assert_eq!(sentence("It stays."), "It stays.");
        assert_eq!(sentence("is it there?"), "Is it there?");
        assert_eq!(sentence(""), "");
    }

    #[test]
    fn cli_01_quoted_text_ends_with_exactly_one_punctuation_mark() {
        for (text, said) in [
            ("it is off", "it is off."),
            ("off.", "off."),
            ("off..", "off."),
            ("off?", "off?"),
            ("of…", "of…"),
            ("", ""),
        ] {
            assert_eq!(stopped(text), said);
        }
        let joined = |things: &[&str]| joined(&things.iter().map(|&thing| thing.to_owned()).collect::<Vec<_>>());
        assert_eq!(joined(&["one.", "two", "three."]), "one; two; three.");
        assert_eq!(joined(&["is it alive?", "then two", "three"]), "is it alive? Then two; three.");
        assert_eq!(joined(&["what is it?"]), "what is it?");
    }

    #[test]
    fn cli_01_a_pause_says_no_more_than_is_recorded_of_it() {
        let pause = |failures, left| DestinationPause { failures, since: Duration::ZERO, left, probing: None };
        let said = why_unreachable(&pause(1, Duration::from_millis(14_200)));
        assert_eq!(said, "the last try failed, and the next is in 15 s");
        assert_eq!(
            why_unreachable(&pause(6, Duration::from_secs(392))),
            "the last 6 tries failed, and the next is in 7 min"
        );
    }

    #[test]
    fn a_time_has_its_year_only_if_that_is_another_one_in_its_zone() {
        let berlin = Zone::try_from("Europe/Berlin".to_owned()).unwrap();
        let new_year = OffsetDateTime::from_unix_timestamp(1_798_758_000).unwrap();
        let (before, after) = (new_year - Duration::from_mins(1), new_year + Duration::from_hours(5));
        assert_eq!(day_and_time(new_year, &berlin, after), "Friday 1 January, 00:00 CET");
        let text = format!("Zoë has until {}.", at(new_year));
        assert_eq!(with_times_in(&text, &berlin), "Zoë has until 1 January 2027, 00:00 CET.");
        assert_eq!(day_and_time(before, &berlin, new_year), "Thursday 31 December 2026, 23:59 CET");
    }
}
