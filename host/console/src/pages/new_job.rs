//! The page that creates a job, from a destination's query or from an uploaded file.

use maud::html;
use serde_json::json;
use waybill_api::requests::destinations::{ListDestinations, ShowDestination};
use waybill_api::requests::fields::Limit;
use waybill_api::requests::job_changes::{CreateJob, SendFile};
use waybill_api::requests::job_reads::ListJobs;
use waybill_api::requests::schedules::ListSchedules;
use waybill_rules::schedule::PERIOD;

use super::parameters;
use crate::layout::Page;
use crate::visit::{Result, Visit};
use crate::widgets::form::{Form, optional};
use crate::widgets::{badge, card};

pub(super) async fn page(visit: &Visit<'_>) -> Result<Page> {
    let Some(destination) = visit.parameter("destination") else {
        let all = visit.ask(ListDestinations::default()).await?;
        let choice = html! { ul.rows { @for one in &all { li {
            div { a href=(visit.link("/new", &[("destination", &one.destination.to_string())])) { b { (one.name) } } small { (one.partner) } }
            (badge(&one.status))
        } } } };
        return Ok(Page::new("New job", html! { h1 { "New job" } (card("Where does it go?", &choice)) }));
    };
    let profile = visit.ask(ShowDestination { destination }).await?;
    let delivered = ListJobs {
        destination: Some(profile.summary.destination.to_string()),
        status: vec!["Completed".to_owned()],
        limit: Limit(1),
        ..ListJobs::default()
    };
    let is_asked = |line: &String| {
        let name = line.split('=').next().unwrap_or_default();
        !PERIOD.contains(&name) && parameters::used(&profile).iter().any(|used| used == name)
    };
    let last = visit.ask(delivered).await?.items;
    let last: Vec<_> = last.iter().flat_map(super::job_actions::scope_lines).filter(is_asked).collect();
    let schedules = visit.ask(ListSchedules { runs: Some(0) }).await?;
    let is_scheduled = schedules.iter().any(|one| one.destination == profile.summary.destination && !one.removed);
    let overlap = html! { @if is_scheduled && !profile.withholds_rows && parameters::uses_period(&profile) { p.note.warn {
        "The schedule already sends every period, so the partner may get this job's rows twice. To send the current \
         period early, use "
        a href=(visit.destination_link(profile.summary.destination)) { "Run now on the partner's page" } "."
    } } };
    let example = html! { @if !last.is_empty() { small { "The last delivery had " code { (last.join(", ")) } "." } } };
    let known = json!({ "destination": profile.summary.destination });
    let common = html! {
        (optional("delivery_key", "text", "Delivery key", "What you and the partner call this delivery. Leave blank to generate one."))
        details {
            summary { "Times" }
            div.fields {
                (optional("not_before", "datetime-local", "Not before", "Leave blank to start now."))
                (optional("deadline", "datetime-local", "Deadline", "An alert is raised if it is not delivered by then."))
                (optional("not_after", "datetime-local", "Not after", "After this time it is not sent any more."))
            }
        }
    };
    let query = Form::new::<CreateJob>("Build and send", known.clone())
        .with(overlap)
        .with(parameters::fields(&profile))
        .with(example)
        .with(common.clone());
    let file = html! { label { "File" input type="file" required data-most-mib=(profile.output_mib); small { "At most " (profile.output_mib) " MiB." } } };
    let body = html! {
        div.heading { h1 { "New job for " (profile.summary.name) " " (badge(&profile.summary.status)) } a href=(visit.link("/new", &[])) { "Another destination" } }
        div.columns {
            @if profile.builds_files() { (card("From its query", &query.inline(visit))) }
            @if profile.takes_files { (card("From a finished file", &Form::new::<SendFile>("Upload and send", known).with(file).with(common).inline(visit))) }
        }
    };
    Ok(Page::new("New job", body))
}
