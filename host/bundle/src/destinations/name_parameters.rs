//! The parameters that a destination's names and headers need through `{scope.NAME}` and the period's bounds.

use std::collections::{BTreeMap, BTreeSet};

use waybill_rules::name_values::{self, parameters_in};
use waybill_rules::placeholders::Placeholder;
use waybill_rules::policy::DestinationRules;

use super::written::Position;
use crate::document::DocumentError;
use crate::manifest::Manifest;
use crate::manifest::component_file::member::Member;
use crate::text_template::TextTemplate;

/// Returns those parameters, and refuses rules or a schedule under which no job could have them. Only built-in plugins are
/// known to fill placeholders in their settings.
pub(super) fn needed(
    manifest: &Manifest,
    settings: &BTreeMap<String, String>,
    rules: &DestinationRules,
    at: &Position<'_>,
) -> Result<BTreeSet<String>, DocumentError> {
    let of_destination = manifest.sender().builtin().map(|_| ["name", "done_text", "before_text"].as_slice());
    let of_builder = manifest.builder.builtin().map(|_| ["header", "trailer"].as_slice());
    let of_settings = of_destination.into_iter().chain(of_builder).flatten().filter_map(|name| settings.get(*name));
    let of_members = manifest.members().iter().flat_map(Member::templates).map(TextTemplate::as_str);
    let texts: Vec<&str> = of_settings.map(String::as_str).chain(of_members).collect();
    let needed: BTreeSet<String> = texts.iter().flat_map(|text| parameters_in(text)).collect();
    for name in &needed {
        let needs = format!("a placeholder in a name or text of this destination needs the parameter {name}");
        if let Some(index) = rules.schedules.iter().position(|one| one.parameters().all(|given| given != name)) {
            let what = format!("{needs}; add it to this schedule's `scope`");
            return Err(at.fault(&["schedule", &index.to_string(), "scope"], what));
        }
        if rules.scope.as_ref().is_some_and(|allowed| !allowed.contains(name)) {
            return Err(at.fault(&["rules", "scope"], format!("{needs}; add it to `scope`")));
        }
    }
    for (index, schedule) in rules.schedules.iter().enumerate() {
        let scope = schedule.scope.clone().into_iter().collect();
        let values = name_values::of_job(time::OffsetDateTime::UNIX_EPOCH, &schedule.zone(), &scope, None);
        let given = needed.iter().filter(|name| schedule.scope.contains_key(*name));
        let mut filled =
            given.filter_map(|name| Some(Placeholder::parse(&format!("scope.{name}"))?.ok()?.fill(&values)));
        if let Some(why) = filled.find_map(Result::err) {
            return Err(at.fault(&["schedule", &index.to_string(), "scope"], why));
        }
    }
    Ok(needed)
}
