//! Replaces ids with names in the commands that responses suggest, and leaves out `--tenant` where there is only one
//! tenant.
//!
//! Operations write commands with ids, which are correct for every caller and stay correct in stored text. `--json` keeps
//! them.

use std::sync::LazyLock;

use regex::{Captures, Regex};
use serde_json::Value;
use uuid::Uuid;
use waybill_api::requests::installation::Tenant;
use waybill_operations::actions::command_line;
use waybill_operations::destinations::DestinationSummary;
use waybill_operations::{OperationError, Segment};

/// Matches a command that has the id of a destination or a tenant, or a phrase that mentions a tenant.
#[expect(clippy::unwrap_used, reason = "a constant, which the tests use")]
static WITH_IDS: LazyLock<Regex> = LazyLock::new(|| {
    let pattern = "(?<command>waybill (?:status|row owed|job (?:create|list)|(?:destination|partner|schedule) [a-z-]+))\
                   (?: (?<destination>ID))?(?: --tenant (?<tenant>ID))?(?: --destination (?<option>ID))?|the tenant (?<mentioned>ID)";
    Regex::new(&pattern.replace("ID", "[0-9a-f-]{36}")).unwrap()
});

/// The tenants that the caller sees, and the destinations of those that a response is about.
pub(super) struct Names {
    pub tenants: Vec<Tenant>,
    pub destinations: Vec<DestinationSummary>,
}

/// The texts of a response or a refusal that contain ids to replace.
pub(super) fn texts_with_ids(result: &mut anyhow::Result<Value>) -> Vec<&mut String> {
    let mut texts = Vec::new();
    match result {
        Ok(answer) => collect(answer, &mut texts),
        Err(error) => {
            if let Some(OperationError::Refused(refusal)) = error.downcast_mut() {
                refusal.message.0 = vec![Segment::Text(command_line::message(&refusal.message))];
                if let Some(Segment::Text(text)) = refusal.message.0.first_mut() {
                    texts.push(text);
                }
            }
        }
    }
    let has_id = |found: Captures<'_>| {
        ["destination", "tenant", "option", "mentioned"].iter().any(|part| found.name(part).is_some())
    };
    texts.retain(|text| {
        (text.contains("waybill ") || text.contains("the tenant ")) && WITH_IDS.captures_iter(text).any(has_id)
    });
    texts
}

fn collect<'a>(value: &'a mut Value, texts: &mut Vec<&'a mut String>) {
    match value {
        Value::String(text) => texts.push(text),
        Value::Array(items) => items.iter_mut().for_each(|item| collect(item, texts)),
        Value::Object(members) => {
            members.iter_mut().filter(|(key, _)| *key != "scope").for_each(|(_, member)| collect(member, texts));
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

fn id(found: &Captures<'_>, part: &str) -> Option<Uuid> {
    found.name(part)?.as_str().parse().ok()
}

impl Names {
    /// The tenants whose destinations the texts name.
    pub fn tenants_of_destinations(&self, texts: &[&mut String]) -> Vec<Uuid> {
        let commands = texts.iter().flat_map(|text| WITH_IDS.captures_iter(text));
        let meant: Vec<_> = commands
            .filter(|found| id(found, "destination").or(id(found, "option")).is_some())
            .filter_map(|found| id(&found, "tenant").or(self.only_tenant()))
            .collect();
        self.tenants.iter().map(|one| one.tenant).filter(|tenant| meant.contains(tenant)).collect()
    }

    pub fn put_into(&self, text: &str) -> String {
        WITH_IDS.replace_all(text, |found: &Captures<'_>| self.respelled(found)).into_owned()
    }

    fn respelled(&self, found: &Captures<'_>) -> String {
        let tenant = id(found, "tenant");
        // A destination's name is unique only within its tenant.
        let destination = |id: Uuid| {
            let known = self.destinations.iter().find(|one| one.destination == id);
            word(known.filter(|_| tenant.or(self.only_tenant()).is_some()).map(|one| one.name.as_str()), id)
        };
        let parts = [
            id(found, "mentioned")
                .map(|id| format!("the tenant {}", self.tenant_name(id).map_or(id.to_string(), str::to_owned))),
            found.name("command").map(|command| command.as_str().to_owned()),
            id(found, "destination").map(destination),
            tenant
                .filter(|_| tenant != self.only_tenant())
                .map(|id| format!("--tenant {}", word(self.tenant_name(id), id))),
            id(found, "option").map(|id| format!("--destination {}", destination(id))),
        ];
        let words: Vec<_> = parts.into_iter().flatten().collect();
        if words.is_empty() { found.get_match().as_str().to_owned() } else { words.join(" ") }
    }

    fn only_tenant(&self) -> Option<Uuid> {
        if let [only] = self.tenants.as_slice() { Some(only.tenant) } else { None }
    }

    /// A name of the tenant that no other tenant has.
    fn tenant_name(&self, id: Uuid) -> Option<&str> {
        let is_own = |name: &&String| {
            let others = self.tenants.iter().filter(|other| other.tenant != id);
            others.flat_map(|other| &other.names).all(|theirs| theirs.to_lowercase() != name.to_lowercase())
        };
        self.tenants.iter().find(|one| one.tenant == id)?.names.iter().find(is_own).map(String::as_str)
    }
}

/// The name as one word of a shell. The id takes its place if the name could be taken for an option or an id, or would need more
/// than plain quotes.
fn word(name: Option<&str>, id: Uuid) -> String {
    let is_usable = |name: &&str| {
        name.starts_with(char::is_alphanumeric)
            && name.chars().all(|character| character.is_alphanumeric() || "-_. ".contains(character))
            && name.trim() == *name
            && name.parse::<Uuid>().is_err()
    };
    match name.filter(is_usable) {
        Some(name) if name.contains(' ') => format!("'{name}'"),
        Some(name) => name.to_owned(),
        None => id.to_string(),
    }
}
