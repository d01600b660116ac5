//! Searches as people type them: `partner:acme is:failed since:monday`, or just a key or a file's name.

use std::collections::BTreeSet;

use time::OffsetDateTime;
use uuid::Uuid;
use waybill_rules::job::status::Status;
use waybill_rules::status::delivery::DeliveryStatus;
use waybill_rules::zone::Zone;
use waybill_store::{DestinationState, JobSearch};

use crate::destinations::DestinationSummary;
use crate::text::times::{self, TimeRange, TypedRange};
use crate::text::{ids, words};

const QUALIFIERS: [&str; 11] =
    ["partner:", "destination:", "is:", "state:", "on:", "since:", "before:", "key:", "by:", "revision:", "builder:"];
const MOST_BYTES: usize = 1000;
/// The most destinations or states that the description of a search names. There are no more states than that.
const MOST_NAMED: usize = 11;

/// A job must match every kind of qualifier. Among several states, and among several partners and destinations, one match
/// is enough.
pub fn parse(
    text: &str,
    destinations: &[DestinationState],
    zone: &Zone,
    now: OffsetDateTime,
) -> Result<JobSearch, String> {
    let (mut search, mut range, mut plain) = (JobSearch::default(), TypedRange::default(), Vec::new());
    for (qualifier, value) in terms(text)? {
        let is_first = match qualifier.to_lowercase().as_str() {
            "" => {
                plain.push(value);
                continue;
            }
            _ if value.is_empty() => return Err(format!("`{qualifier}:` needs a value right after its colon")),
            "state" | "status" => {
                let status = |typed| {
                    let is_of_delivery = delivery_state(typed).is_ok();
                    let hint = if is_of_delivery {
                        format!("; for that state of a delivery, use `is:{typed}`")
                    } else {
                        String::new()
                    };
                    words::status(typed).map_err(|why| why + &hint)
                };
                search.filter.statuses.extend(value.split(',').map(status).collect::<Result<Vec<_>, _>>()?);
                continue;
            }
            "is" => {
                search.states.extend(value.split(',').map(delivery_state).collect::<Result<Vec<_>, _>>()?);
                continue;
            }
            kind @ ("partner" | "destination") => {
                search.destinations.extend(destinations_named(destinations, kind, &value)?);
                continue;
            }
            "on" => range.on.replace(value).is_none(),
            "since" => range.since.replace(value).is_none(),
            "before" => range.before.replace(value).is_none(),
            "key" => search.filter.delivery_key.replace(value).is_none(),
            "by" => search.filter.created_by.replace(value).is_none(),
            kind @ ("revision" | "builder") if !value.chars().all(|digit| digit.is_ascii_hexdigit()) => {
                let what =
                    if kind == "builder" { "a builder's SHA-256 or its beginning" } else { "a bundle's revision" };
                return Err(format!("`{kind}:` takes {what}, as a job's history shows it"));
            }
            "revision" => search.revision.replace(value.to_lowercase()).is_none(),
            "builder" => search.builder.replace(value.to_lowercase()).is_none(),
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
    TimeRange { since: search.since, before: search.before } = range.read(zone, now)?;
    search.text = Some(plain.join(" ")).filter(|text| !text.is_empty());
    search.ids = search.text.as_ref().filter(|text| text.len() >= 8).and_then(|text| ids::range(text).ok());
    Ok(search)
}

fn delivery_state(typed: &str) -> Result<DeliveryStatus, String> {
    let is_meant = |state: &DeliveryStatus| {
        words::same_word(&state.name().replace(' ', ""), typed)
            || (*state == DeliveryStatus::OutcomeUnknown && words::same_word("unknown", typed))
    };
    let all = DeliveryStatus::ALL.map(word_for).join(", ");
    DeliveryStatus::ALL.into_iter().find(is_meant).ok_or_else(|| format!("`is:` takes the state of a delivery: {all}"))
}

fn word_for(state: DeliveryStatus) -> String {
    state.code().replace('_', "-")
}

/// The search for the jobs that a list shows in any of these states.
pub fn for_states(states: &[DeliveryStatus]) -> String {
    format!("is:{}", states.iter().copied().map(word_for).collect::<Vec<_>>().join(","))
}

/// The destinations that `partner:` or `destination:` names. `kind` is that qualifier.
pub(crate) fn destinations_named(all: &[DestinationState], kind: &str, name: &str) -> Result<Vec<Uuid>, String> {
    let is_meant = |one: &&DestinationState| {
        (if kind == "partner" { &one.partner } else { &one.name }).to_lowercase() == name.to_lowercase()
            || ids::whole(name) == Some(one.id)
    };
    let meant: Vec<_> = all.iter().filter(is_meant).map(|one| one.id).collect();
    if meant.is_empty() { Err(format!("this tenant has no {kind} {name:?}")) } else { Ok(meant) }
}

/// Describes how a search was interpreted.
pub fn in_words(search: &JobSearch, destinations: &[DestinationState], zone: &Zone) -> String {
    let any_of = |names: Vec<&str>| match names.as_slice() {
        [] => None,
        [first @ .., last] if first.len() < MOST_NAMED => {
            Some(if first.is_empty() { (*last).to_owned() } else { format!("{} or {last}", first.join(", ")) })
        }
        many => Some(format!("any of {} destinations", many.len())),
    };
    let places = destinations.iter().filter(|one| search.destinations.contains(&one.id)).map(|one| one.name.as_str());
    let states =
        Status::ALL.iter().filter(|status| search.filter.statuses.contains(status)).map(|status| status.as_str());
    let shown = DeliveryStatus::ALL.into_iter().filter(|state| search.states.contains(state)).map(DeliveryStatus::name);
    let clauses = [
        any_of(places.collect()).map(|names| format!("for {names}")),
        any_of(shown.collect()).map(|names| format!("shown as {names}")),
        any_of(states.collect()).map(|names| format!("in the state {names}")),
        search.filter.delivery_key.as_ref().map(|key| format!("with the delivery key “{key}”")),
        search.text.as_ref().map(|text| format!("with “{text}” in their key, file name, reference or id")),
        search.revision.as_ref().map(|revision| format!("built with revision {revision}")),
        search.builder.as_ref().map(|digest| format!("built by the builder {digest:.12}")),
        search.revision.as_ref().or(search.builder.as_ref()).map(|_| "under Waybill 0.5.0 or later".to_owned()),
        search.filter.created_by.as_ref().map(|who| format!("created by {who}")),
        TimeRange { since: search.since, before: search.before }.in_words(zone).map(|range| format!("created {range}")),
    ];
    let clauses: Vec<_> = clauses.into_iter().flatten().collect();
    if clauses.is_empty() { "All jobs.".to_owned() } else { format!("Jobs {}.", clauses.join(", ")) }
}

/// The search that was probably meant, if plain words name a partner or a day: `partner:acme on:tuesday` for `acme tuesday`.
pub fn suggestion(text: &str, destinations: &[DestinationSummary]) -> Option<String> {
    let qualified = |word: &str| {
        if destinations.iter().any(|one| one.partner.eq_ignore_ascii_case(word)) {
            format!("partner:{word}")
        } else if times::is_day(word) {
            format!("on:{word}")
        } else {
            word.to_owned()
        }
    };
    let words: Vec<_> = text.split_whitespace().map(qualified).collect();
    (!text.split_whitespace().eq(words.iter().map(String::as_str))).then(|| words.join(" "))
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
    let states = DeliveryStatus::ALL.into_iter().map(|state| for_states(&[state])).chain(states);
    let times = ["today", "yesterday", "monday", "1h", "7d"]
        .into_iter()
        .flat_map(|time| [term("since", time), term("before", time)]);
    let days = ["today", "yesterday", "monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];
    let days = days.map(|day| term("on", day));
    QUALIFIERS.map(str::to_owned).into_iter().chain(states).chain(places).chain(days).chain(times).collect()
}

/// Each word with its qualifier, which is empty if it has none. Quotes, also typographic ones, keep blanks and colons.
pub(crate) fn terms(text: &str) -> Result<Vec<(String, String)>, String> {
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
            "state:closed",
            "is:queued",
            "partner:nobody",
            "since:soon",
            "since:99999y",
            "key:a key:b",
            "builder:%",
            "\"open",
        ] {
            assert!(on_friday_in_tokyo(text).is_err(), "{text}");
        }
        assert_eq!(on_friday_in_tokyo("“a:b  c”\u{a0}").unwrap().text.unwrap(), "a:b  c");
    }
}
