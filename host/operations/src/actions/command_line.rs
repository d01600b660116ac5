//! Renders actions and inputs as shell commands and options. Words in capitals are for the person to fill in.

use serde_json::Value;
use uuid::Uuid;
use waybill_rules::ids::{DestinationId, TenantId};
use waybill_rules::verbs::RowsDecision;

use crate::actions::action::{Action, Input, JobRef, Outcome};
use crate::actions::message::{Message, Segment};
use crate::actions::names::Names;

/// A message with commands for its actions, and options for its inputs.
pub fn message(message: &Message) -> String {
    let shown = message.0.iter().map(|segment| match segment {
        Segment::Text(text) | Segment::Explanation(text) => text.clone(),
        Segment::Action(action) => command(action),
        Segment::NamedAction(_, command) => command.clone(),
        Segment::Input(input) => option(*input).0.to_owned(),
    });
    shown.collect()
}

/// The complete command of an action, with ids.
pub fn command(action: &Action) -> String {
    command_with(action, &Names::default())
}

pub fn command_with(action: &Action, names: &Names) -> String {
    let mut words = vec!["waybill".to_owned(), known_part(action, names)];
    for input in action.asks_for() {
        let (name, placeholder) = option(input);
        match (input, action, &names.scope) {
            (Input::Scope, Action::Create { .. }, Some(scope)) => {
                words.extend(scope.iter().map(|pair| format!("{name} {pair}")));
            }
            (Input::Rows, Action::GiveUp { choices, .. }, _) => words.push(format!("{name} {}", one_of(choices))),
            _ => words.push(format!("{name} {placeholder}")),
        }
    }
    words.join(" ")
}

fn one_of(choices: &[RowsDecision]) -> String {
    let word = |decision: &RowsDecision| match decision {
        RowsDecision::Owed => "owed",
        RowsDecision::AllOwed => "all-owed",
        RowsDecision::Held => "held",
        RowsDecision::WrittenOff => "written-off",
    };
    match choices {
        [only] => word(only).to_owned(),
        _ => format!("'{}'", choices.iter().map(word).collect::<Vec<_>>().join("|")),
    }
}

fn known_part(action: &Action, names: &Names) -> String {
    let of = |tenant: &Uuid| names.tenant_option(*tenant);
    // A whole id needs no tenant, and means the same job even after its key has got a replacement.
    let on = |verb: &str, job: &JobRef| match names.job.as_ref().filter(|(own, _)| *own == job.id) {
        Some((_, key)) => format!("job {verb} {key}{}", of(&job.tenant)),
        None => format!("job {verb} {}", job.id),
    };
    let at = |verb: &str, destination: &Uuid, tenant: &Uuid| {
        format!("{verb} {}", names.destination_of(TenantId(*tenant), DestinationId(*destination)))
    };
    let named = |attempt: &Option<Uuid>| attempt.map_or_else(String::new, |id| format!(" --attempt {id}"));
    let outcome = |outcome: &Outcome| match outcome {
        Outcome::Completed => "--outcome delivered",
        Outcome::NotDelivered => "--outcome not-delivered",
    };
    match action {
        Action::Show(job) | Action::Explain(job) => on("explain", job),
        Action::Watch(job) => on("watch", job),
        Action::Look(job) => on("look", job),
        Action::Approve { job, checksum: None, .. } => on("approve", job),
        Action::Approve { job, checksum: Some(checksum), .. } => {
            format!("{} --checksum {checksum}", on("approve", job))
        }
        Action::ReleasePosition { job, is_unknown: true } => on("give-up", job) + " --anyway",
        Action::Dismiss(job) | Action::ReleasePosition { job, .. } | Action::GiveUp { job, .. } => on("give-up", job),
        Action::Retry(job) | Action::ReleaseRows { job, .. } | Action::ReleaseRefusedRows { job, .. } => {
            on("retry", job)
        }
        Action::RunNow { tenant, destination } => at("partner run", destination, tenant),
        Action::ListOwedRows { tenant, destination } => at("row owed", destination, tenant),
        Action::AnswerQuestion { tenant, destination } => {
            at("partner resume", destination, tenant) + " --answer YES_OR_NO"
        }
        Action::ConfirmLedger { tenant, destination } => at("partner resume", destination, tenant) + " --rows-complete",
        Action::Adopt(job) => on("adopt", job),
        Action::Resend(job) => on("resend", job),
        Action::ResendRows(job) => format!("{} --build-anew", on("resend", job)),
        Action::Cancel(job) => on("cancel", job),
        Action::StartNow { job, version } => format!("{} --version {version} --no-not-before", on("edit", job)),
        Action::Edit { job, version } => format!("{} --version {version}", on("edit", job)),
        Action::Reconcile { job, attempt, outcome: to } => {
            format!("{}{} {}", on("settle", job), named(attempt), outcome(to))
        }
        Action::Correct { job, attempt, to, is_refused } => {
            let anyway = if *is_refused { "" } else { " --anyway" };
            format!("{}{} {}{anyway}", on("settle", job), named(attempt), outcome(to))
        }
        Action::Replace { job, file_removed, is_unknown } => {
            let verb = if *is_unknown { on("resend", job) + " --anyway" } else { on("retry", job) };
            if *file_removed { verb + " --file-removed" } else { verb }
        }
        Action::Create { tenant, destination: None, .. } => format!("job create{}", of(tenant)),
        Action::Create { tenant, destination: Some(id), .. } => {
            format!("job create{} --destination {}", of(tenant), names.destination(*id))
        }
        Action::ListJobs { tenant } => format!("job list{}", of(tenant)),
        Action::ListDestinations { tenant } => format!("partner list{}", of(tenant)),
        Action::CheckServer { destination, .. } => {
            format!("partner check {}", names.destination_among_all(*destination))
        }
        Action::EnableDestination { tenant, destination } | Action::ResumeDestination { tenant, destination } => {
            at("partner resume", destination, tenant)
        }
        Action::AcceptLoss => "database accept --help".to_owned(),
    }
}

/// An input's option, and the placeholder for its value.
const fn option(input: Input) -> (&'static str, &'static str) {
    match input {
        Input::Tenant => ("--tenant or WAYBILL_TENANT", "TENANT"),
        Input::Destination => ("--destination", "DESTINATION"),
        Input::Scope => ("--scope", "NAME=VALUE"),
        Input::DeliveryKey => ("--key", "ANOTHER_KEY"),
        Input::IdempotencyKey => ("--idempotency-key", "KEY"),
        Input::RequestId => ("--request-id", "UUID"),
        Input::Reason => ("--reason", "WHY"),
        Input::Evidence => ("--evidence", "WHERE"),
        Input::RecordedOutcome => ("--from", "STATE"),
        Input::CannotUpload => ("--cannot-upload", "WORDS"),
        Input::OverwriteAgreement => ("--overwrite-agreement", "REF"),
        Input::FileRemoved => ("--file-removed", ""),
        Input::Checksum => ("--checksum", "SHA256"),
        Input::FileOfSet => ("--file", "NAME"),
        Input::Rows => ("--rows", "DECISION"),
        Input::Anyway => ("--anyway", ""),
        Input::DryRun => ("--dry-run", ""),
        Input::PlanCode => ("--confirm", "CODE"),
        Input::Keys => ("--only or --keys", ""),
        Input::BuildAnew => ("--build-anew", ""),
        Input::Actor => ("--as", "YOU"),
    }
}

/// Serializes a value as commands print it: times have a space in place of RFC 3339's `T`, and no fractions.
pub fn document(value: &impl serde::Serialize) -> serde_json::Result<Value> {
    let mut document = serde_json::to_value(value)?;
    respell_times("", &mut document);
    Ok(document)
}

fn respell_times(key: &str, value: &mut Value) {
    match value {
        Value::String(text)
            if ["at", "until", "kept_until", "awaited_until", "not_before", "not_after", "deadline"].contains(&key)
                || key.ends_with("_at") =>
        {
            if let Ok(time) = waybill_store::Timestamp::try_from(text.clone()) {
                *text = time.to_string();
            }
        }
        Value::Array(items) => items.iter_mut().for_each(|item| respell_times(key, item)),
        // These documents come from users and plugins, so their texts stay unchanged.
        Value::Object(members) if !["scope", "manifest", "detail"].contains(&key) => {
            members.iter_mut().for_each(|(key, member)| respell_times(key, member));
        }
        _ => {}
    }
}
