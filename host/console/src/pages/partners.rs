//! Partners and their destinations.

use maud::{Markup, html};
use serde_json::json;
use waybill_api::requests::destinations::{ListDestinations, PauseDestination, ResumeDestination, ShowDestination};
use waybill_api::requests::fields::Limit;
use waybill_api::requests::job_reads::ListJobs;
use waybill_api::requests::partners::{CheckServer, ListPartners, TryQuery};
use waybill_api::requests::replacements::{GiveStandingOrder, ShowStandingOrder};
use waybill_api::requests::schedules::ListSchedules;
use waybill_api::requests::serial::{SerialCounter, ShowSerial, StateSerial};
use waybill_operations::destination_profile::DestinationProfile;
use waybill_operations::destinations::DISABLED;
use waybill_operations::words::sentence;

use crate::layout::Page;
use crate::visit::{Result, Visit};
use crate::widgets::form::{Form, optional, scope};
use crate::widgets::table::{Cell, Table, pager};
use crate::widgets::text::{prose, refusal, time};
use crate::widgets::{badge, card, copyable, findings};

pub(super) async fn list(visit: &Visit<'_>) -> Result<Page> {
    let all = if visit.tenant.is_some() { visit.ask(ListDestinations {}).await? } else { Vec::new() };
    let rows = all.iter().map(|one| {
        let why = one.why.as_deref().unwrap_or_default();
        [
            Cell::link(&one.name, &visit.destination_link(one.destination)),
            Cell::text(&one.partner),
            Cell::new(&one.status, html! { (badge(&one.status)) small { (prose(visit, why)) } }),
        ]
    });
    let table = Table::new(["Destination", "Partner", "State"], rows);
    let bundles = if visit.may::<ListPartners>() {
        visit.ask(ListPartners {}).await.map(|all| all.items)
    } else {
        Ok(Vec::new())
    };
    let body = html! {
        h1 { "Partners" }
        @match bundles {
            Err(error) => (refusal(visit, error)),
            Ok(bundles) => { @for bundle in &bundles {
                @if let Some(why) = bundle.problems.first().or(bundle.destinations.iter().find(|one| one.is_refused()).and_then(|one| one.why.as_ref())) {
                    p.note.bad { b { "The bundle " (bundle.bundle.as_deref().unwrap_or_default()) " is refused: " } (prose(visit, why)) }
                }
            } }
        }
        div.card { (table.markup("No partner yet. Add the first one, and load this page again.")) }
        @if !all.is_empty() { (pager(visit, None)) }
        (card("Add a partner", &html! {
            ol.steps {
                li { "Ask them for the server's address and fingerprint, an account, the files' format and names, and how long a delivered file stays there." }
                li { "Run this where the host's partners directory is. It asks for the rest, and checks their server." (copyable("waybill partner add acme --to sftp://USER@HOST/FOLDER")) }
                li { "The partner appears here within seconds. Open it, try its query, and send a first job." }
            }
        }))
    };
    Ok(Page::new("Partners", body).with(table))
}

pub(super) async fn one(visit: &Visit<'_>, typed: &str) -> Result<Page> {
    let profile = visit.ask(ShowDestination { destination: typed.to_owned() }).await?;
    let (summary, id) = (&profile.summary, profile.summary.destination.to_string());
    let jobs =
        visit.ask(ListJobs { destination: Some(id.clone()), limit: Limit(8), ..ListJobs::default() }).await?.items;
    let mut schedules = visit.ask(ListSchedules { runs: None }).await?;
    schedules.retain(|one| one.destination == summary.destination);
    let counter = if profile.numbered { Some(visit.ask(ShowSerial { destination: id.clone() }).await?) } else { None };
    let order = visit.ask(ShowStandingOrder { destination: id.clone() }).await?;
    let body = html! {
        div #partner.stack data-live {
            div.heading { h1 { (summary.name) " " (badge(&summary.status)) } div.buttons { (actions(visit, &profile)) } }
            @if let Some(why) = &summary.why { p.note.warn { (prose(visit, &sentence(why))) } }
            (card("Last deliveries", &html! {
                (super::jobs::table(visit, &jobs, std::slice::from_ref(summary)).markup("No jobs yet. Check the server, try the query, then send a first job."))
                a href=(visit.search_link(&format!("destination:\"{}\"", summary.name))) { "All its jobs" }
            }))
            div.columns {
                div.stack {
                    (card("Contract", &html! { ul.steps { @for term in &profile.contract { li { (sentence(term)) } } } }))
                    (card("Schedules", &super::schedules::of_destination(visit, &schedules)))
                    @if let Some(counter) = counter { (card("Serial numbers", &html! {
                        p { (counter.sentence) }
                        (state_serial(&counter.about).button(visit))
                    })) }
                    @if let Some(given) = &order.about.order { (card("Standing order", &html! {
                        p { (sentence(&order.sentence)) }
                        @if order.outcome == "Held" {
                            (Form::new::<GiveStandingOrder>("Give it again", json!({ "destination": id, "times": given.times }))
                                .means("It then covers the jobs that fail from now on, in your name.").reason().button(visit))
                        }
                    })) }
                    (card("Bundle", &html! { dl {
                        dt { "Partner" } dd { (summary.partner) ", revision " (profile.revision) }
                        dt { "Server" } dd { @if profile.server == "file://" { "a directory" } @else { code { (profile.server) } } }
                        dt { "File names" } dd { code { (profile.final_name) } }
                        dt { "Builder" } dd { code { (profile.builder) } }
                        dt { "Time zone" } dd { (profile.time_zone.as_deref().unwrap_or("not set")) }
                    } }))
                }
                (card("Last check of the server", &html! {
                    @if let Some(check) = &profile.check {
                        small { (time(visit, check.finished_at)) ", by " (check.requested_by) }
                        @if let Some(problem) = &check.problem { p.note.bad { (prose(visit, problem)) } }
                        (findings(visit, &check.findings))
                    } @else { p.empty { "Not checked since its last change." } }
                }))
            }
        }
    };
    Ok(Page::new(&summary.name, body).live(5))
}

fn actions(visit: &Visit<'_>, profile: &DestinationProfile) -> Markup {
    let (summary, known) = (&profile.summary, || json!({ "destination": profile.summary.destination }));
    let forms = [
        (summary.status != "ready").then(|| {
            let label = if summary.status == DISABLED { "Enable" } else { "Resume" };
            Form::new::<ResumeDestination>(label, known()).means("Its waiting jobs are tried at once.").reason()
        }),
        (summary.status != DISABLED).then(|| {
            Form::new::<PauseDestination>("Disable", known())
                .means("Its jobs wait in the queue until somebody enables it. Jobs that have started go on.")
                .reason()
        }),
        Some(
            Form::new::<CheckServer>("Check the server", known())
                .means("A host logs in, writes a few scratch files under temporary names, and removes them again."),
        ),
        (profile.builder != "builtin:file").then(|| {
            let form = Form::new::<TryQuery>("Try the query", known())
                .means("It shows the first five rows, and sends nothing. The audit records that you saw them.");
            form.with(scope(profile.parameters.as_deref())).with(optional(
                "query",
                "text",
                "Query",
                "Its name, if there are several.",
            ))
        }),
    ];
    html! {
        @for form in forms.iter().flatten() { (form.button(visit)) }
        a.button href=(visit.link("/new", &[("destination", &summary.destination.to_string())])) { "New job" }
    }
}

fn state_serial(counter: &SerialCounter) -> Form {
    Form::new::<StateSerial>("State the last number", json!({ "destination": counter.destination }))
        .required("last", "Last number", "The highest that may have reached them. State it again to mend a slip.")
        .with(html! { @for open in &counter.in_doubt { label {
            span { "The open delivery " code { (open.delivery_key) } " has the number " (open.serial) }
            select name={ "jobs." (open.job) } {
                option value="" { "Choose, if that is not above the last number" }
                option value="keep" { "Keep it: they have no file with that number" }
                @if open.can_be_renumbered { option value="renumber" { "Renumber it: they have another file with that number" } }
            }
        } } })
        .reason()
}
