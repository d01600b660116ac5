//! The facts of a partner's page in the console.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use waybill_api::requests::destinations::ShowDestination;
use waybill_api::requests::partners::ShowSetup;
use waybill_api::requests::replacements::ShowAutomaticRetry;
use waybill_api::requests::schedules::{ListSchedules, ScheduleSummary};
use waybill_operations::OperationError;
use waybill_operations::actions::command_line;
use waybill_operations::answers::AnswerFolder;
use waybill_operations::destinations::destination_profile::DestinationProfile;
use waybill_operations::destinations::status_word;
use waybill_operations::partners::{DestinationSetup, KeyFacts};
use waybill_operations::server_check::CheckSummary;
use waybill_plugin::PluginError;

use crate::cli::backend::Session;

/// Returns the facts for scripts, and for people.
pub(super) async fn read(
    session: &Session,
    destination: String,
    runs: u8,
    full: bool,
) -> anyhow::Result<(Value, String)> {
    let profile = session.call(ShowDestination { destination }).await?;
    let id = profile.summary.destination;
    let mut schedules = session.call(ListSchedules { runs: Some(runs) }).await?;
    schedules.retain(|one| one.destination == id);
    let remarks = remarks(&schedules);
    let (removed, schedules): (Vec<_>, Vec<_>) = schedules.into_iter().partition(|one| one.removed);
    // Without the bundle, what the database knows is still worth showing.
    let setup = match session.call(ShowSetup { destination: id.to_string() }).await {
        Ok(setup) => Ok(setup),
        Err(error) => Err(why_not_found(&error).ok_or(error)?),
    };
    let order = session.call(ShowAutomaticRetry { destination: id.to_string() }).await?;
    let mut document = serde_json::to_value(&profile)?;
    if let Some(document) = document.as_object_mut() {
        document.insert("schedules".to_owned(), json!(schedules));
        document.insert("removed_schedules".to_owned(), json!(removed));
        document.insert("setup".to_owned(), json!(setup.as_ref().ok()));
        document.insert("setup_problem".to_owned(), json!(setup.as_ref().err()));
        document.insert("standing_order".to_owned(), json!(order.about.order));
    }
    let order = order.about.order.is_some().then(|| format!("{}: {}", profile.summary.name, order.sentence));
    let lines = [in_words(&profile, &schedules, &setup, full)].into_iter().chain(order).chain(remarks);
    Ok((document, lines.collect::<Vec<_>>().join("\n")))
}

/// The explanation, if this error only means that a bundle or a destination was not found.
pub(super) fn why_not_found(error: &anyhow::Error) -> Option<String> {
    match error.downcast_ref()? {
        OperationError::Refused(refusal) => Some(command_line::message(&refusal.message)),
        OperationError::Plugins(error @ PluginError::Partners { .. }) => Some(error.to_string()),
        _ => None,
    }
}

/// A line for each problem, open period and warning.
fn remarks(all: &[ScheduleSummary]) -> Vec<String> {
    let mut lines = Vec::new();
    for one in all {
        let (destination, name) = (&one.destination_name, &one.name);
        lines.extend(one.problem.iter().map(|problem| format!("{destination} {name}: {problem}")));
        lines.extend(one.open_periods.iter().map(|open| {
            format!(
                "{destination} {name}: the period from {} to {} has no job, because {}",
                open.start, open.end, open.why
            )
        }));
    }
    let warnings: BTreeSet<_> = all
        .iter()
        .flat_map(|one| one.warnings.iter().map(|warning| format!("{}: {warning}", one.destination_name)))
        .collect();
    lines.extend(warnings);
    lines
}

fn in_words(
    profile: &DestinationProfile,
    schedules: &[ScheduleSummary],
    setup: &Result<DestinationSetup, String>,
    full: bool,
) -> String {
    let summary = &profile.summary;
    let why = summary.why.as_ref().map_or_default(|why| format!(", {why}"));
    let has_one_query = setup.as_ref().is_ok_and(|setup| setup.queries.iter().flatten().count() == 1);
    let of_query = |label: &str, name: &str| if has_one_query { label.to_owned() } else { format!("{label} ({name})") };
    let mut facts: Vec<(String, String)> = Vec::new();
    let mut fact = |label: &str, value: &str| facts.push((label.to_owned(), value.to_owned()));
    if let Some(command) = &summary.next {
        fact("After a fix", command);
    }
    if let Some(question) = profile.rows_question() {
        fact("Jobs wait", &question);
    }
    for one in schedules {
        let next =
            if one.next_runs.is_empty() { String::new() } else { format!("; next at {}", one.next_runs.join(", ")) };
        let name = if schedules.len() > 1 { format!("{}: ", one.name) } else { String::new() };
        fact("Schedule", &format!("{name}{} in {}{}{next}", one.cron, one.time_zone, one.days_off_in_words()));
    }
    if let Ok(setup) = setup {
        setup.server.iter().for_each(|server| fact("Server", server));
        fact(if setup.routes.is_some() { "Path" } else { "Folder" }, &setup.folder);
        setup.routes.iter().flatten().for_each(|route| fact("Route", route));
        setup.keys.iter().for_each(|key| fact(key.purpose.label(), &key_in_words(key)));
        fact("File name", setup.file_name.as_ref().unwrap_or(&profile.final_name));
        for (name, sql) in setup.queries.iter().flatten() {
            fact(&of_query("Query", name), sql.trim());
        }
    } else {
        fact("Server", &profile.server);
        fact("File name", &profile.final_name);
        fact("Protection", &profile.protection_in_words());
    }
    if let Some(at) = profile.signed_at {
        fact("Signed by", &format!("{}, dated {at}", profile.signed_by.join(", ")));
    }
    for (name, keyed) in &profile.keyed_queries {
        fact(
            &of_query("Rows", name),
            &format!("{} The row key is {}.", keyed.send.sentence(), keyed.row_key.join(", ")),
        );
    }
    for (label, text) in profile.row_facts() {
        fact(label, &text);
    }
    fact("Format", profile.builder.trim_start_matches("builtin:"));
    if let Some(expected) = &profile.expected {
        fact("Expected", expected);
    }
    let keeping = &profile.keeping;
    let are_set =
        [keeping.keep_files_seconds.is_some(), keeping.keep_clear_text, keeping.approval, keeping.same_content_waits];
    for ((label, words), is_set) in keeping.in_words().into_iter().zip(are_set) {
        if full || is_set {
            fact(label, &words);
        }
    }
    for (label, words) in profile.answers.iter().flat_map(AnswerFolder::in_words) {
        fact(label, &words);
    }
    if full {
        fact("Contract", &profile.contract.join("\n"));
    }
    fact(
        "Server check",
        &profile
            .check
            .as_ref()
            .map_or("not checked since the settings last changed".to_owned(), CheckSummary::in_few_words),
    );
    match setup {
        Ok(setup) => fact("To change it", &files_to_edit(profile, setup)),
        Err(why) => fact("Not shown", &format!("The folder, keys and queries, because {why}.")),
    }
    let lines =
        facts.iter().map(|(label, value)| format!("\n  {label:15}  {}", value.replace('\n', &format!("\n{:19}", ""))));
    lines.fold(format!("{}: {}{why}", summary.name, status_word(&summary.status)), |text, line| text + &line)
}

fn files_to_edit(profile: &DestinationProfile, setup: &DestinationSetup) -> String {
    let shared = if setup.destinations_file.ends_with("destinations.toml") {
        ""
    } else {
        ", except those that the bundle's destinations.toml shares"
    };
    let revision =
        if profile.revision == 0 { String::new() } else { format!("; raise its revision, now {}", profile.revision) };
    format!(
        "{} has the server, keys, queries and schedules{shared}.\n{} has the contract, format and names{revision}.",
        setup.destinations_file, setup.partner_file
    )
}

fn key_in_words(key: &KeyFacts) -> String {
    let kept_in = key.kept_in.as_ref().map(|place| format!("in {place}"));
    let expires = key.expires_at.map(|at| format!("until {at}"));
    let parts: Vec<_> =
        [key.fingerprint.clone(), key.problem.clone().or(kept_in), expires].into_iter().flatten().collect();
    if parts.is_empty() { "set".to_owned() } else { parts.join(" ") }
}
