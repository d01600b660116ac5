//! Checks that a serial number counter that resets is compatible with the file names and digit counts that use it.

use std::collections::BTreeMap;

use waybill_rules::counting::{Counting, Reset};

use crate::manifest::Manifest;
use crate::manifest::component_file::member::Member;
use crate::manifest::member_names::asks_for_zip;
use crate::text_template::TextTemplate;

/// Returns the smallest N of any `{serial:N}` in the destination's settings and members.
pub(super) fn serial_digits(manifest: &Manifest, settings: &BTreeMap<String, String>) -> Option<u8> {
    let of_members = manifest.members().iter().flat_map(Member::templates).map(TextTemplate::as_str);
    let texts = settings.values().map(String::as_str).chain(of_members);
    let placeholders = texts.flat_map(|text| text.split("{serial:").skip(1));
    placeholders.filter_map(|rest| rest.split_once('}')?.0.parse().ok()).min()
}

/// Refuses a counter with which deliveries would fail after a reset. The error says what to set.
pub(super) fn check(
    first: u32,
    counting: Counting,
    manifest: &Manifest,
    settings: &BTreeMap<String, String>,
) -> Result<(), String> {
    check_day_serial(manifest, settings)?;
    if counting == Counting::default() {
        return Ok(());
    }
    let highest = counting.last.unwrap_or(first);
    if counting.last.is_some_and(|last| last <= first) {
        return Err("`last` must be higher than `first`".to_owned());
    }
    if let Some(digits) =
        serial_digits(manifest, settings).filter(|digits| highest.to_string().len() > usize::from(*digits))
    {
        return Err(format!("the number {highest} does not fit {{serial:{digits}}}; lower it, or allow more digits"));
    }
    if manifest.contract.names_reused {
        return Ok(());
    }
    let repeats =
        |name: &str| name.contains("{serial") && !name.contains("{key}") && !shows_period(name, counting.reset);
    if !final_names(manifest, settings).into_iter().any(repeats) {
        return Ok(());
    }
    let date = match counting.reset {
        Some(Reset::Daily) | None => "{date}",
        Some(Reset::Monthly) => "{date:%Y%m}",
        Some(Reset::Yearly) => "{date:%Y}",
    };
    Err(format!(
        "when this counter resets, a file would get a name that was used before, and would not be sent; put {date} or \
         {{key}} into the file's name, or set `names_reused = true` under [contract] in partner.toml if the partner \
         agreed to reuse names. A date that is moved by working days does not count, because several days share it"
    ))
}

/// Refuses `{day_serial}` where it has no value, and in a name that would come again on the next day.
fn check_day_serial(manifest: &Manifest, settings: &BTreeMap<String, String>) -> Result<(), String> {
    // The settings that are filled in during the build. Others cannot use the counts, because the destination plugin also
    // sends files that were built earlier, and is not told their counts.
    const OF_THE_BUILD: [&str; 5] = ["name", "reference", "header", "trailer", "template"];
    let uses = |text: &str| text.contains("{day_serial");
    if let Some((name, _)) = settings.iter().find(|(name, text)| uses(text) && !OF_THE_BUILD.contains(&name.as_str())) {
        return Err(format!("the setting {name:?} cannot have {{day_serial}}; use it in the file's name or content"));
    }
    let repeats = |name: &&str| {
        uses(name) && !name.contains("{key}") && !name.contains("{serial") && !shows_period(name, Some(Reset::Daily))
    };
    match final_names(manifest, settings).into_iter().find(repeats) {
        Some(name) if !manifest.contract.names_reused => {
            Err(format!("the name {name} would be repeated on the next day; put {{date}} or {{key}} into it"))
        }
        _ => Ok(()),
    }
}

/// The members of an archive have no names at the partner.
fn final_names<'a>(manifest: &'a Manifest, settings: &'a BTreeMap<String, String>) -> Vec<&'a str> {
    match settings.get("name") {
        Some(name) if manifest.members().is_empty() || asks_for_zip(settings.iter()) => vec![name],
        _ => manifest.members().iter().map(|member| member.name.as_str()).collect(),
    }
}

/// True if the name's dates differ from one period to the next. A counter without periods needs at least the year.
fn shows_period(name: &str, reset: Option<Reset>) -> bool {
    let format_of = |placeholder: &str| {
        let (head, format) = placeholder.split_once(':').unwrap_or((placeholder, "%Y%m%d"));
        let shift = head.strip_prefix("date").or_else(|| head.strip_prefix("time").filter(|_| head != placeholder))?;
        // A date that is moved can be the same in two periods: Friday and Saturday have the same next working day.
        let keeps_periods_apart = match reset {
            None => true,
            Some(Reset::Daily) => !shift.ends_with("wd"),
            Some(Reset::Monthly | Reset::Yearly) => shift.is_empty(),
        };
        keeps_periods_apart.then(|| format.replace("%%", ""))
    };
    let formats: String = name.split('{').skip(1).filter_map(|rest| format_of(rest.split_once('}')?.0)).collect();
    let has = |code: &str| formats.contains(code);
    let (year, month) = (has("%Y") || has("%y"), has("%m") || has("%j"));
    has("%s")
        || match reset {
            Some(Reset::Daily) => year && month && (has("%d") || has("%j")),
            Some(Reset::Monthly) => year && month,
            Some(Reset::Yearly) | None => year,
        }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_must_tell_the_periods_of_its_counter_apart() {
        for (name, expected) in [
            ("EC.{date}.{serial:3}", [true; 3]),
            ("{date:%y%j}-{serial}", [true; 3]),
            ("{date:%Y}/{date:%m}-{serial}", [false, true, true]),
            ("{date:%Y}-{time}-{serial}", [false, false, true]),
            ("{date:%m%d}-{serial}", [false; 3]),
            ("{date+1}-{serial}", [true, false, false]),
            ("{date+1wd}-{serial}", [false; 3]),
            ("%Y%m%d-{serial}", [false; 3]),
        ] {
            assert_eq!(
                [Reset::Daily, Reset::Monthly, Reset::Yearly].map(|reset| shows_period(name, Some(reset))),
                expected,
                "{name}"
            );
        }
    }
}
