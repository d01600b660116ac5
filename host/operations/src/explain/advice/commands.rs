//! Renders the recommended command, with names in place of ids wherever a name is unambiguous.

use serde_json::Value;

use crate::actions::action::Action;
use crate::actions::command_line;
use crate::explain::Record;
use crate::text::ids;

pub(super) fn with_names(record: &Record, action: &Action) -> String {
    let job = &record.job;
    // A job keeps its attempt once it has an outcome, so the command need not name it.
    let mut action = action.clone();
    if let Action::Reconcile { attempt, .. } | Action::Correct { attempt, .. } = &mut action {
        *attempt = None;
    }
    let mut names = record.names();
    // A key would not say which of several jobs is meant.
    let is_key_enough = record.family.jobs().len() == 1 && is_name(&job.delivery_key);
    names.job = is_key_enough.then(|| (job.id, job.delivery_key.clone()));
    names.scope = scope_of_new_job(record);
    command_line::command_with(&action, &names)
}

/// `None` if the person must fill the scope in, because it was rejected, would need quotes or is long.
fn scope_of_new_job(record: &Record) -> Option<Vec<String>> {
    let known = record.job.scope.as_object().into_iter().flatten().map(|(name, value)| match value {
        Value::String(text) => format!("{name}={text}"),
        other => format!("{name}={other}"),
    });
    let pairs: Vec<_> = known.chain(record.missing_parameter().map(|name| format!("{name}=VALUE"))).collect();
    let was_rejected = record.rejection_code().is_some_and(|code| code.starts_with("scope_"));
    (!was_rejected && pairs.len() <= 4 && pairs.iter().all(|pair| is_one_word(pair))).then_some(pairs)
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
