//! Lists the settings that differ between two versions of a destination.
//!
//! The database has only digests of free text, because that might contain a credential. The text comes from the
//! caller's files.

use std::collections::BTreeSet;

use serde_json::Value;
use waybill_bundle::Protection;
use waybill_plugin::ServedDestination;
use waybill_rules::answers::AnswerRules;
use waybill_rules::ids::{DestinationId, TenantId};

use super::Change;
use super::report::{Action, DestinationPlan, Difference, Level};

/// Begins the plan of a destination.
pub(super) fn describe(change: &Change<'_>) -> DestinationPlan {
    let (new, bundle) = (&change.new.destination, &change.new.bundle);
    let action =
        if change.before.is_some_and(|known| known.is_served.is_some()) { Action::Change } else { Action::Add };
    let mut plan =
        DestinationPlan::new(action, DestinationId(new.id), TenantId(new.tenant), &bundle.partner, &new.name);
    plan.differences = of(change);
    of_readers(change, &mut plan);
    let before = change.before.map_or_default(|known| Protection::from_stored(&known.rules));
    for lost in before.beyond(&new.protection(&bundle.manifest)) {
        plan.say(Level::Warning, "protection_removed", format!("Its files would no longer get {lost}."));
    }
    if action == Action::Add {
        plan.say(Level::Note, "receiver", format!("Its files would go to {}.", new.receiver(&bundle.manifest)));
    }
    if change.before.is_some_and(|known| !known.enabled) {
        plan.say(Level::Note, "disabled", "It is disabled or retired, and would stay so.".to_owned());
    }
    plan
}

fn of_readers(change: &Change<'_>, plan: &mut DestinationPlan) {
    let Some(Ok(before)) = change.before.map(|known| AnswerRules::from_stored(&known.rules)) else { return };
    let after = change.new.destination.answer_rules();
    let lacks = |all: &[AnswerRules], one: &AnswerRules| {
        all.iter().all(|other| (&other.reader, &other.name, other.twin) != (&one.reader, &one.name, one.twin))
    };
    for gone in before.iter().filter(|one| lacks(after, one)) {
        plan.say(
            Level::Note,
            "answers_end",
            format!("{} would no longer be read by {}.", gone.name.as_str(), gone.reader),
        );
    }
    if before.first().zip(after.first()).is_some_and(|(before, after)| before.digest != after.digest) {
        let sentence = "Stored answers would be read again, and any difference would need review.";
        plan.say(Level::Note, "answers_read_again", sentence.to_owned());
    }
    if !before.is_empty() && after.len() > before.len() {
        let sentence =
            "Stored answers that were unreadable would be read again, and any refusals in them would take effect.";
        plan.say(Level::Note, "reader_added", sentence.to_owned());
    }
}

fn of(change: &Change<'_>) -> Vec<Difference> {
    let Some(known) = change.before else { return Vec::new() };
    let (before, after) = (&known.description.0, &change.new.destination.version().description);
    let keys: BTreeSet<_> = before.keys().chain(after.keys()).collect();
    let difference = |key: &String| {
        let old = change.old.and_then(|old| in_files(old, key)).or_else(|| in_manifest(&known.manifest, key));
        Difference {
            key: key.clone(),
            before: before.get(key).map(|stored| old.unwrap_or_else(|| stored.clone())),
            after: after.get(key).map(|stored| in_files(change.new, key).unwrap_or_else(|| stored.clone())),
        }
    };
    keys.into_iter().filter(|key| before.get(*key) != after.get(*key)).map(difference).collect()
}

/// Reports a revision below the database's. What follows from one depends on which hosts have it.
pub(super) fn is_older(change: &Change<'_>, plan: &mut DestinationPlan) -> bool {
    let own = i64::from(change.new.bundle.manifest.revision);
    let Some(known) = change.before.map(|known| i64::from(known.revision)).filter(|known| (1..*known).contains(&own))
    else {
        return false;
    };
    let sentence = format!(
        "The database has revision {known} and would keep its rules, while hosts would deliver with revision {own}. To go back, keep these files and set `revision = {}` in partner.toml.",
        known + 1
    );
    plan.say(Level::Fault, "older_revision", sentence);
    true
}

fn in_files(served: &ServedDestination, key: &str) -> Option<String> {
    let destination = &served.destination;
    match key.split_once('.')? {
        ("queries", rest) => destination.version().query_texts.get(rest.strip_suffix(".sql")?).cloned(),
        ("settings", name) => destination.settings.iter().find(|(own, _)| own == name).map(|(_, text)| quoted(text)),
        ("schedule", rest) => {
            let (name, parameter) = rest.split_once(".scope.")?;
            let schedule = destination.rules.schedules.iter().find(|one| one.name == name)?;
            schedule.scope.get(parameter).map(|text| quoted(text))
        }
        _ => in_manifest(&serde_json::to_value(&served.bundle.manifest).ok()?, key),
    }
}

fn in_manifest(manifest: &Value, key: &str) -> Option<String> {
    let value = key.strip_prefix("partner.toml.")?.split('.').try_fold(manifest, |table, name| table.get(name))?;
    Some(value.as_str().map_or_else(|| value.to_string(), quoted))
}

/// A text of several lines, such as a template, stays as it is.
fn quoted(text: &str) -> String {
    if text.trim().contains('\n') { text.to_owned() } else { Value::from(text).to_string() }
}
