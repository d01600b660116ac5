//! Names the defaults that have changed in this version and may affect a bundle, for `waybill config check`.
//!
//! A bundle alone does not show whether its data or its ledger is affected, so each note says when it is.

use std::collections::{BTreeMap, BTreeSet};

use waybill_bundle::{AnswerTerms, ComponentFile, Manifest};
use waybill_plugin::{Bundle, Destination};
use waybill_rules::rows::DELIVERED_UNTIL;
use waybill_rules::schedule::{PERIOD, Schedule};

/// A built-in builder with its settings.
type Build<'a> = (&'static str, BTreeMap<&'a str, &'a str>);

/// One note for each default that may affect any of the bundle's destinations.
pub(crate) fn of_bundle(bundle: &Bundle) -> Vec<String> {
    let of_destination = |destination: &Destination| {
        let of_builds = builds(&bundle.manifest, destination).into_iter().flat_map(|one| of_values(destination, &one));
        let notes = of_rows(destination).into_iter().chain(of_jobs(&bundle.manifest, destination));
        notes.chain(of_builds).flatten().collect::<Vec<_>>()
    };
    let mut notes: BTreeSet<_> = bundle.destinations.iter().flat_map(|one| of_destination(one)).collect();
    let expects_utf_8 = |terms: &AnswerTerms| {
        terms.encoding.is_none() && terms.encoding().is_some_and(|default| !default.is_single_byte())
    };
    notes.extend(bundle.manifest.answers().iter().any(expects_utf_8).then_some(
        "An answer that is not in UTF-8, and does not declare its encoding, now needs attention. If the partner uses \
         another encoding, set it under [answers], as in `encoding = \"windows-1252\"`.",
    ));
    notes.into_iter().map(str::to_owned).collect()
}

fn of_rows(destination: &Destination) -> [Option<&'static str>; 4] {
    let (version, [start, _]) = (destination.version(), PERIOD);
    let withholding = || version.rows.queries.iter().filter(|(_, query)| query.withholds());
    let uses = |query: &str, wanted: &str| {
        version.query_parameters.get(query).is_some_and(|all| all.iter().any(|one| one == wanted))
    };
    let has_lower_bound = withholding().any(|(name, _)| uses(name, start) || uses(name, DELIVERED_UNTIL));
    let is_balanced = has_lower_bound || withholding().any(|(_, query)| query.created.is_some());
    [
        (is_balanced && version.rows.balance_seconds.is_none()).then_some(
            "Its ledger is now balanced daily, which reads all rows of the query. Old rows that this finds wait for a \
             decision. To run no balance, set `balance = \"off\"` under [destination.rules].",
        ),
        (has_lower_bound && version.rows.balance_lookback().is_some()).then_some(
            "Once a week, its balance now reads further back than `balance` says. Old rows that this finds wait for a \
             decision. A fixed date in the query keeps it from reading them.",
        ),
        (version.rows.withholds() && !destination.rules.schedules.is_empty()).then_some(
            "If it has never had a job or a skip, its first scheduled file now waits for a decision. If the partner has \
             none of the query's rows, run `waybill partner resume NAME --rows-complete --reason WHY`.",
        ),
        withholding().any(|(name, _)| uses(name, start)).then_some(
            "A file now also has the rows that earlier periods still owe, such as those of a failed file. Write rows off \
             before you send them in another way.",
        ),
    ]
}

fn of_jobs(manifest: &Manifest, destination: &Destination) -> [Option<&'static str>; 6] {
    let (version, [start, _]) = (destination.version(), PERIOD);
    let moves_files = version.expected_files.as_ref().is_some_and(|files| files.times().moves_monthly_runs());
    [
        (moves_files || destination.rules.schedules.iter().any(Schedule::moves_monthly_runs)).then_some(
            "A monthly or rarer run or expected file now moves from a day off to a working day. To leave it out instead, \
             set `on_day_off = \"skip\"` beside its times.",
        ),
        version.calendar.as_ref().and_then(|calendar| calendar.last_year).map(|_| {
            "A job now waits if it needs a working day after the last year in the calendar's file. To let it go on \
             without holidays, add the line `2099-12-25` to that file."
        }),
        (manifest.contract.names_reused && !destination.rules.in_order).then_some(
            "Files under a reused name are now sent oldest first, so a failed one can hold back later ones until you \
             retry it or give it up.",
        ),
        destination.rules.refuses_new_files.then_some(
            "It no longer takes uploads, because it has a query. To allow them, set `files = true` under \
             [destination.rules].",
        ),
        (!destination.queries.is_empty()).then_some(
            "Jobs now wait if row-level security has no policy for a query's role, or if its server is an offline member \
             of a cluster. `waybill partner check NAME` tells.",
        ),
        version.parameters.iter().any(|name| name == start).then_some(
            "A period's build now waits up to five minutes for writing transactions, so leave room before a deadline. Run \
             `waybill partner check NAME`, which tells whether its time column must name its zone.",
        ),
    ]
}

fn builds<'a>(manifest: &'a Manifest, destination: &'a Destination) -> Vec<Build<'a>> {
    let build = |builder: &ComponentFile, options: Option<&'a BTreeMap<String, String>>| {
        let shared = destination.settings.iter().map(|pair| (&pair.0, &pair.1));
        let settings = shared.chain(options.into_iter().flatten()).map(|(name, value)| (name.as_str(), value.as_str()));
        Some((builder.builtin()?.name, settings.collect()))
    };
    let of_members = manifest.members().iter().filter_map(|one| build(&one.built()?.builder, Some(&one.options)));
    build(&manifest.builder, None).into_iter().chain(of_members).collect()
}

fn of_values(destination: &Destination, (builder, settings): &Build<'_>) -> [Option<&'static str>; 2] {
    let template = settings.get("template").filter(|_| *builder == "template").copied().unwrap_or_default();
    let has_any = |words: &[&str]| words.iter().any(|word| template.contains(word));
    let is_local = destination.rules.time_zone.as_ref().is_some_and(|zone| zone.name() != "UTC");
    let converts = is_local && has_any(&["date(", "add_days", "working_day"]);
    let pads = !matches!(settings.get("format"), Some(&("xml" | "json"))) && has_any(&["left(", "right(", "format("]);
    let has_widths = *builder == "fixed-width" || pads || settings.contains_key("record_length");
    let encoding = settings.get("encoding").map_or_default(|name| name.to_lowercase());
    let has_one_byte = ["ascii", "8859", "latin", "125"].iter().any(|part| encoding.contains(part));
    [
        (converts && !settings.contains_key("column_zone")).then_some(
            "If its template formats or shifts a timestamptz column, it now uses the destination's time zone. To keep \
             UTC, set `column_zone = \"UTC\"` under [options].",
        ),
        (has_widths && !has_one_byte && !settings.contains_key("count")).then_some(
            "A character of several bytes, such as ü, now fails a record or field of fixed width. If the partner counts \
             characters, set `count = \"characters\"` under [options], and otherwise `count = \"bytes\"`.",
        ),
    ]
}
