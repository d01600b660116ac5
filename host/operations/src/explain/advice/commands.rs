//! Renders the recommended command, with names in place of ids wherever a name is unambiguous.

use serde_json::Value;

use crate::action::Action;
use crate::explain::Record;
use crate::{command_line, ids};

/// `missing` is a parameter that a new job needs besides those of this one.
pub(super) fn with_names(record: &Record, action: &Action, missing: Option<String>) -> String {
    let job = &record.job;
    // A job whose outcome is unknown keeps its attempt, so the command need not name it.
    let mut action = action.clone();
    if let Action::Reconcile { attempt, .. } = &mut action {
        *attempt = None;
    }
    let mut command = command_line::command(&action);
    // Refused rows count as sent, so giving them up can only write them off.
    if record.action_to_send_refused_rows().is_some() {
        command = command.replace(command_line::ANY_ROWS_DECISION, "written-off");
    } else if record.conditions.set.as_ref().is_some_and(|set| set.has_begun && set.missing().is_some()) {
        command = command.replace(command_line::ANY_ROWS_DECISION, "'owed|all-owed|held|written-off'");
    }
    if let Some(destination) = record.destination.as_ref().filter(|state| is_name(&state.name)) {
        command = command.replace(&destination.id.to_string(), &destination.name);
    }
    let tenant = match &record.tenant_option {
        Some(name) if is_one_word(name) => format!(" --tenant {name}"),
        Some(_) => format!(" --tenant {}", job.tenant),
        None => String::new(),
    };
    let by_id = format!(" --tenant {}", job.tenant);
    // A key is unique only within its tenant, and it would not say which of several jobs is meant.
    if record.family.jobs().len() == 1 && is_name(&job.delivery_key) && tenant != by_id {
        let named = format!("{}{tenant}", job.delivery_key);
        command = command.replace(&job.id.to_string(), &named);
    }
    command = command.replace(&by_id, &tenant);
    let rejected_for = job.rejection.as_ref().and_then(|rejection| rejection.get("code")?.as_str());
    if matches!(action, Action::Create { .. }) && !rejected_for.is_some_and(|code| code.starts_with("scope_")) {
        let known = job.scope.as_object().into_iter().flatten().map(|(name, value)| match value {
            Value::String(text) => format!("{name}={text}"),
            other => format!("{name}={other}"),
        });
        let pairs: Vec<String> = known.chain(missing.map(|name| format!("{name}=VALUE"))).collect();
        // A scope that would need quotes, or is long, is left for the person to fill in.
        if pairs.len() <= 4 && pairs.iter().all(|pair| is_one_word(pair)) {
            let options = pairs.iter().fold(String::new(), |options, pair| options + " --scope " + pair);
            command = command.replace(" --scope NAME=VALUE", &options);
        }
    }
    command
}

/// True if a shell passes the text on unchanged, and the command takes it for no option.
fn is_one_word(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.len() <= 80
        && text.chars().all(|character| character.is_ascii_alphanumeric() || "-_.:+=@/,".contains(character))
}

/// True if the text can be typed as it is, and cannot be taken for the beginning of an id.
fn is_name(text: &str) -> bool {
    is_one_word(text) && ids::range(text).is_err()
}
