//! The facts of a partner's page in the console.

use serde_json::{Value, json};
use waybill_api::requests::destinations::ShowDestination;
use waybill_api::requests::partners::ShowSetup;
use waybill_api::requests::replacements::ShowStandingOrder;
use waybill_api::requests::schedules::{ListSchedules, ScheduleSummary};
use waybill_operations::answers::AnswerFolder;
use waybill_operations::destination_profile::DestinationProfile;
use waybill_operations::destinations::status_word;
use waybill_operations::partners::{DestinationSetup, KeyFacts};
use waybill_operations::server_check::CheckSummary;
use waybill_operations::{OperationError, command_line};
use waybill_rules::job::status::Role;

use crate::cli::arguments::Tenant;
use crate::cli::backend::{Backend, Session};
use crate::cli::output::{Ended, Output};

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Details {
    /// The destination's name or id.
    destination: String,
    #[command(flatten)]
    tenant: Tenant,
}

impl Details {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let session = backend.open(Role::Reader, &self.tenant, None).await?;
        let (document, text) = read(&session, self.destination, 1).await?;
        output.answer(&document, || text)?;
        Ok(Ended::Done)
    }
}

/// Returns the facts for scripts, and for people.
pub(super) async fn read(session: &Session, destination: String, runs: u8) -> anyhow::Result<(Value, String)> {
    let profile = session.call(ShowDestination { destination }).await?;
    let id = profile.summary.destination;
    let mut schedules = session.call(ListSchedules { runs: Some(runs) }).await?;
    schedules.retain(|one| one.destination == id);
    let remarks = crate::cli::schedule::remarks(&schedules);
    schedules.retain(|one| !one.removed);
    // Without the bundle, what the database knows is still worth showing.
    let setup = match session.call(ShowSetup { destination: id.to_string() }).await {
        Ok(setup) => Ok(setup),
        Err(error) => match error.downcast_ref() {
            Some(OperationError::Refused(refusal)) => Err(command_line::message(&refusal.message)),
            _ => return Err(error),
        },
    };
    let order = session.call(ShowStandingOrder { destination: id.to_string() }).await?;
    let mut document = serde_json::to_value(&profile)?;
    if let Some(document) = document.as_object_mut() {
        document.insert("schedules".to_owned(), json!(schedules));
        document.insert("setup".to_owned(), json!(setup.as_ref().ok()));
        document.insert("setup_problem".to_owned(), json!(setup.as_ref().err()));
        document.insert("standing_order".to_owned(), json!(order.about.order));
    }
    let order = order.about.order.is_some().then(|| format!("{}: {}", profile.summary.name, order.sentence));
    let lines = [in_words(&profile, &schedules, &setup)].into_iter().chain(order).chain(remarks);
    Ok((document, lines.collect::<Vec<_>>().join("\n")))
}

fn in_words(
    profile: &DestinationProfile,
    schedules: &[ScheduleSummary],
    setup: &Result<DestinationSetup, String>,
) -> String {
    let summary = &profile.summary;
    let why = summary.why.as_ref().map(|why| format!(", {why}")).unwrap_or_default();
    let mut facts: Vec<(String, String)> = Vec::new();
    let mut fact = |label: &str, value: &str| facts.push((label.to_owned(), value.to_owned()));
    if let Ok(setup) = setup {
        setup.server.iter().for_each(|server| fact("Server", server));
        fact(if setup.routes.is_some() { "Path" } else { "Folder" }, &setup.folder);
        setup.routes.iter().flatten().for_each(|route| fact("Route", route));
        setup.keys.iter().for_each(|key| fact(key.purpose.label(), &key_in_words(key)));
        fact("File name", setup.file_name.as_ref().unwrap_or(&profile.final_name));
        setup.queries.iter().flatten().for_each(|(name, sql)| fact(&format!("Query {name}"), sql.trim()));
    } else {
        fact("Server", &profile.server);
        fact("File name", &profile.final_name);
        fact("Protection", &profile.protection_in_words());
    }
    for (name, keyed) in &profile.keyed_queries {
        fact(
            &format!("Rows of {name}"),
            &format!("{} Its key is {}.", keyed.send.sentence(), keyed.row_key.join(", ")),
        );
    }
    for (label, text) in profile.row_facts().into_iter().chain(profile.rows_question().map(|text| ("Jobs wait", text)))
    {
        fact(label, &text);
    }
    fact("Format", profile.builder.trim_start_matches("builtin:"));
    for one in schedules {
        let next =
            if one.next_runs.is_empty() { String::new() } else { format!("; next at {}", one.next_runs.join(", ")) };
        fact("Schedule", &format!("{}: {} in {}{}{next}", one.name, one.cron, one.time_zone, one.days_off_in_words()));
    }
    if let Some(expected) = &profile.expected {
        fact("Expected", expected);
    }
    for (label, words) in profile.keeping.in_words() {
        fact(label, &words);
    }
    for (label, words) in profile.answers.iter().flat_map(AnswerFolder::in_words) {
        fact(label, &words);
    }
    fact("Contract", &profile.contract.join("\n"));
    fact(
        "Server check",
        &profile.check.as_ref().map_or("not since its last change".to_owned(), CheckSummary::in_few_words),
    );
    match setup {
        Ok(setup) => fact(
            "To change it",
            &format!(
                "{} has the server, keys, queries and schedules{}.\n{} has the contract, format and names{}.",
                setup.destinations_file,
                if setup.destinations_file.ends_with("destinations.toml") {
                    ""
                } else {
                    ", except those that the bundle's destinations.toml shares"
                },
                setup.partner_file,
                if profile.revision == 0 {
                    String::new()
                } else {
                    format!("; raise its revision, now {}", profile.revision)
                }
            ),
        ),
        Err(why) => fact("Not shown", &format!("The folder, keys and queries, because {why}.")),
    }
    let lines =
        facts.iter().map(|(label, value)| format!("\n  {label:15}  {}", value.replace('\n', &format!("\n{:19}", ""))));
    lines.fold(format!("{}: {}{why}", summary.name, status_word(&summary.status)), |text, line| text + &line)
}

fn key_in_words(key: &KeyFacts) -> String {
    let kept_in = key.kept_in.as_ref().map(|place| format!("in {place}"));
    let expires = key.expires_at.map(|at| format!("until {at}"));
    let parts: Vec<_> =
        [key.fingerprint.clone(), key.problem.clone().or(kept_in), expires].into_iter().flatten().collect();
    if parts.is_empty() { "set".to_owned() } else { parts.join(" ") }
}
