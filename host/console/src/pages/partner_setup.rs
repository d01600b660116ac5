//! The tab of a destination's page that says where and what it sends, and which files to edit.

use std::time::Duration;

use maud::{Html, html};
use serde_json::json;
use waybill_api::requests::partners::ShowSetup;
use waybill_api::requests::replacements::{SetAutomaticRetry, ShowAutomaticRetry};
use waybill_api::requests::serial::{SerialCounter, ShowSerial, StateSerial};
use waybill_operations::destinations::destination_profile::DestinationProfile;
use waybill_operations::partners::{DestinationSetup, KeyFacts, KeyPurpose};
use waybill_operations::text::words::{counted, sentence};
use waybill_operations::{Message, OperationError};

use super::partner_actions as actions;
use crate::visit::{Result, Visit};
use crate::widgets::form::Form;
use crate::widgets::text::{prose, refusal, time};
use crate::widgets::{card, findings};

/// Only a worker knows the bundle. The rest of the tab does not wait longer than this for one.
const SETUP_WITHIN: Duration = Duration::from_secs(6);

pub(super) async fn tab(visit: &Visit<'_>, profile: &DestinationProfile) -> Result<Html> {
    let id = profile.summary.destination.to_string();
    let counter = if profile.numbered {
        Some(visit.ask(ShowSerial { destination: id.clone(), date: None }).await?)
    } else {
        None
    };
    let order = visit.ask(ShowAutomaticRetry { destination: id.clone() }).await?;
    let setup = tokio::time::timeout(SETUP_WITHIN, visit.ask(ShowSetup { destination: id.clone() })).await;
    let late =
        |_| Err(OperationError::try_again("NoWorker", Message::new("no host with the role worker has answered")));
    let (setup, no_setup) = match setup.unwrap_or_else(late) {
        Ok(setup) => (Some(setup), None),
        Err(error) => (None, Some(refusal(visit, error))),
    };
    Ok(html! {
        div.columns {
            div.stack {
                (card("File", &file(profile, setup.as_ref(), visit)))
                @if let Some(counter) = counter { (card("Serial numbers", &html! {
                    p { (counter.sentence) }
                    (state_serial(&counter.about).button(visit))
                })) }
                @if let Some(given) = &order.about.order { (card("Automatic retry", &html! {
                    p { (sentence(&order.sentence)) }
                    @if order.outcome == "Held" {
                        (Form::new::<SetAutomaticRetry>("Turn on again", json!({ "destination": id, "times": given.times }))
                            .means("Jobs that fail from now on are retried automatically, in your name.").reason().button(visit))
                    }
                })) }
                (card("Contract", &html! { ul.steps { @for term in &profile.contract { li { (sentence(term)) } } } }))
                (actions::retire(visit, profile))
            }
            div.stack {
                (card("Server", &html! {
                    (server(profile, setup.as_ref(), visit))
                    @if let Some(why) = no_setup { small { "The folder, the keys and the query are in the bundle." } (why) }
                    (last_check(visit, profile))
                    @if profile.summary.why.is_none() { div.buttons { (actions::check(visit, profile)) } }
                }))
                (card("To change this partner", &files_to_edit(profile, setup.as_ref())))
            }
        }
    })
}

const fn protects_file(key: &KeyFacts) -> bool {
    matches!(key.purpose, KeyPurpose::Encryption | KeyPurpose::Signing | KeyPurpose::Openpgp | KeyPurpose::ZipPassword)
}

fn file(profile: &DestinationProfile, setup: Option<&DestinationSetup>, visit: &Visit<'_>) -> Html {
    let name = setup.and_then(|setup| setup.file_name.as_ref()).unwrap_or(&profile.final_name);
    let queries = setup.and_then(|setup| setup.queries.as_ref());
    html! {
        dl.facts {
            dt { "Name" } dd { code { (name) } }
            dt { "Format" } dd { @if profile.builds_files() { (profile.builder.trim_start_matches("builtin:")) } @else { "finished files" } }
            @if let Some(zone) = &profile.time_zone { dt { "Time zone" } dd { (zone) } }
            @for key in setup.iter().flat_map(|setup| &setup.keys).filter(|key| protects_file(key)) { (key_row(visit, key)) }
            @if setup.is_none() { dt { "Protection" } dd { (profile.protection_in_words()) } }
            @if let Some(at) = profile.signed_at { dt { "Settings signed by" } dd { (profile.signed_by.join(", ")) ", dated " (at) } }
            @for (label, words) in profile.keeping.in_words() { dt { (label) } dd { (words) } }
            @if setup.is_some() && queries.is_none() && profile.builds_files() { dt { "Query" } dd.faint { "Needs the role operator." } }
        }
        @for (name, sql) in queries.into_iter().flatten() {
            div.query {
                span.faint { "Query" @if queries.is_some_and(|all| all.len() > 1) { " " (name) } }
                pre.excerpt.wraps tabindex="0" role="group" aria-label={ "The query " (name) } { @for line in sql.trim().lines() { span { (line) "\n" } } }
            }
        }
    }
}

fn server(profile: &DestinationProfile, setup: Option<&DestinationSetup>, visit: &Visit<'_>) -> Html {
    let address =
        setup.map_or(Some(&profile.server).filter(|server| *server != "file://"), |setup| setup.server.as_ref());
    html! { dl.facts {
        dt { "Address" } dd { @if let Some(address) = address { code { (address) } } @else { "a directory on the host" } }
        @if let Some(setup) = setup {
            dt { @if setup.routes.is_some() { "Path" } @else { "Folder" } }
            dd { @if setup.folder == "." { "the account's home directory" } @else { code { (setup.folder) } } }
            @for route in setup.routes.iter().flatten() { dt { "Route" } dd { (route) } }
            @for key in setup.keys.iter().filter(|key| !protects_file(key)) { (key_row(visit, key)) }
        }
    } }
}

fn key_row(visit: &Visit<'_>, key: &KeyFacts) -> Html {
    html! {
        dt { (key.purpose.label()) }
        dd {
            @if let Some(fingerprint) = &key.fingerprint { code { (fingerprint) } }
            @if let Some(at) = key.expires_at { small { "Expires " (time(visit, at)) } }
            @match (&key.problem, &key.kept_in, &key.fingerprint) {
                (Some(problem), ..) => p.note.bad { (prose(visit, &sentence(problem))) },
                (None, Some(place), Some(_)) => small { "in " (place) },
                (None, Some(place), None) => { "in " code { (place) } },
                (None, None, Some(_)) => {},
                (None, None, None) => "kept on the host",
            }
        }
    }
}

/// The findings are folded away unless one of them contradicts the contract.
fn last_check(visit: &Visit<'_>, profile: &DestinationProfile) -> Html {
    let Some(check) = &profile.check else { return html! { p.faint { "Not checked since its last change." } } };
    let against = check.contradictions().count() as u64;
    html! {
        details.check-result open[against > 0 || check.problem.is_some()] {
            summary {
                @if check.problem.is_some() { "The check failed on " }
                @else if against > 0 { "The check found " (counted(against, "contradiction")) " on " }
                @else { "The check passed on " }
                (time(visit, check.finished_at))
            }
            @if let Some(problem) = &check.problem { p.note.bad { (prose(visit, &sentence(problem))) } }
            (findings(visit, &check.findings))
            small { "Requested by " (check.requested_by) "." }
        }
    }
}

fn files_to_edit(profile: &DestinationProfile, setup: Option<&DestinationSetup>) -> Html {
    let (destinations, partner) =
        setup.map_or(("destinations.toml", "partner.toml"), |setup| (&setup.destinations_file, &setup.partner_file));
    html! {
        p { "Server, keys, query and schedule:" br; code { (destinations) } }
        p { "Contract, format and file name:" br; code { (partner) } @if profile.revision > 0 { small { "Raise its revision, now " (profile.revision) ", with each change." } } }
        @if profile.summary.partner != profile.summary.name { small { "Both belong to the partner " (profile.summary.partner) "." } }
    }
}

fn state_serial(counter: &SerialCounter) -> Form {
    Form::new::<StateSerial>("Set the last number", json!({ "destination": counter.destination }))
        .required("last", "Last number", "The highest serial number that may have reached the partner. If you make a mistake, set it again.")
        .with(html! {
            @if let Some(period) = &counter.period { label {
                span { "Date" }
                input name="date" type="date" value=[counter.date_to_state.as_ref().or(counter.date.as_ref())] required;
                small { "The counter resets each " (period) ". Enter the last number used in this date's " (period) "." }
            } }
            @if counter.wraps { label.check { input type="checkbox" name="started_again"; "The counter has wrapped around since the last recorded number" } }
        })
        .with(html! { @for open in &counter.in_doubt { label {
            span { "The open delivery " code { (open.delivery_key) } " has the number " (open.serial) }
            select name={ "jobs." (open.job) } {
                option value="" { "Choose one, unless this is higher than the last number" }
                option value="keep" { "Keep it: they have no file with that number" }
                @if open.can_be_renumbered { option value="renumber" { "Renumber it: they have another file with that number" } }
            }
        } } })
        .reason()
}
