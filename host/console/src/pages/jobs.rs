//! Finding jobs, and canceling all that were found.

use maud::{Markup, html};
use serde_json::json;
use waybill_api::requests::bulk::CancelJobs;
use waybill_api::requests::destinations::ListDestinations;
use waybill_api::requests::fields::Words;
use waybill_api::requests::job_reads::ListJobs;
use waybill_operations::OperationError;
use waybill_operations::destinations::DestinationSummary;
use waybill_operations::jobs::{JobSummary, search};

use crate::layout::Page;
use crate::visit::{Result, Visit};
use crate::widgets::form::Form;
use crate::widgets::table::{Cell, Table, pager, pages};
use crate::widgets::text::{prose, refusal};
use crate::widgets::{badge, card};

const VIEWS: [(&str, &str); 5] = [
    ("All", ""),
    ("Unknown", "state:unknown"),
    ("Failed", "state:failed"),
    ("Under way", "state:queued,running,delivering"),
    ("Today", "since:today"),
];

pub(super) async fn list(visit: &Visit<'_>) -> Result<Page> {
    let (search, destinations) = (visit.parameter("q").unwrap_or_default(), visit.ask(ListDestinations {}).await?);
    let read = |limit, cursor| {
        visit.ask(ListJobs {
            search: Some(search.clone()),
            time_zone: Some(visit.preferences.zone.clone().into()),
            limit,
            cursor,
            ..ListJobs::default()
        })
    };
    let mut may_have_open = false;
    let (results, table) = match pages(visit, read).await {
        Ok(page) => {
            may_have_open = page.next.is_some()
                || page
                    .items
                    .iter()
                    .any(|job| job.awaits_standing_order || ["Queued", "Running"].contains(&job.status.as_str()));
            let table = table(visit, &page.items, &destinations);
            let none = if search.is_empty() {
                "No jobs yet."
            } else {
                "No job of this tenant matches. A part of a key or file name is found only in the newest 5,000 jobs."
            };
            (
                html! { div.card { (table.markup(none)) @if page.items.is_empty() { (elsewhere(visit, &search, &destinations)) } } (pager(visit, page.next.as_deref())) },
                Some(table),
            )
        }
        Err(error @ OperationError::Refused(_)) => (refusal(visit, error), None),
        Err(error) => return Err(error),
    };
    let body = html! {
        div.heading { h1 { "Jobs" } (search_box(visit, &destinations)) }
        div.heading {
            nav #views.tabs aria-label="Views" { @for (name, its) in VIEWS { a href=(visit.search_link(its)) aria-current=[(its == search).then_some("true")] { (name) } } }
            div.buttons {
                @if !search.is_empty() { details.menu {
                    summary { "Save this view" }
                    div { form #save-view.fields { label { "Name" input name="view" required maxlength="40"; } button { "Save in this browser" } } }
                } }
                @if visit.may::<CancelJobs>() && may_have_open { a.button href=(visit.link("/jobs/cancel", &[("q", &search)])) { "Cancel these…" } }
            }
        }
        div #jobs.stack data-live { (results) }
    };
    Ok(Page { table, ..Page::new("Jobs", body).live(3) })
}

pub(super) async fn cancel(visit: &Visit<'_>) -> Result<Page> {
    let search = visit.parameter("q").unwrap_or_default();
    let request = CancelJobs {
        search: Some(search.clone()),
        time_zone: Some(visit.preferences.zone.clone().into()),
        reason: Words("a preview".to_owned()),
        previewed: None,
        dry_run: true,
    };
    let preview = visit.ask(request).await?;
    let jobs = &preview.about.jobs;
    let known = json!({ "previewed": jobs.iter().map(|job| job.job).collect::<Vec<_>>() });
    let form = Form::new::<CancelJobs>("Cancel them", known)
        .means(&format!("{} Only the jobs below are canceled, and each gets its own answer.", preview.sentence))
        .reason();
    let destinations = visit.ask(ListDestinations {}).await?;
    let body = html! {
        div.heading {
            h1 { @if search.is_empty() { "Cancel all jobs of this tenant" } @else { "Cancel the jobs of " code { (search) } } }
            a href=(visit.search_link(&search)) { "Back to the list" }
        }
        @if !jobs.is_empty() { div.card { (form.inline(visit)) } }
        div.preview { (card("As they were when this page was opened", &table(visit, jobs, &destinations).markup("All that match have ended, so there is nothing to cancel."))) }
    };
    Ok(Page::new("Cancel jobs", body))
}

pub(super) fn table(visit: &Visit<'_>, jobs: &[JobSummary], destinations: &[DestinationSummary]) -> Table {
    let row = |job: &JobSummary| {
        let destination =
            destinations.iter().find(|one| one.destination == job.destination).map_or("", |one| &one.name);
        let remark =
            job.alert.clone().or(job.answer.as_ref().map(|answer| format!("Partner: {}", answer.in_few_words())));
        let remark = remark.or(job.awaits_standing_order.then(|| "It awaits a standing order.".to_owned()));
        let state = html! { (badge(&job.state)) @if let Some(remark) = &remark { small { (prose(visit, remark)) } } };
        [
            Cell::new(
                &job.delivery_key,
                html! { a id={ "job-" (job.job) } href=(visit.job_link(job.job)) { b { (job.delivery_key) } } @if job.replaces.is_some() { small { "replacement" } } },
            ),
            Cell::new(remark.map_or(job.state.clone(), |remark| format!("{}. {remark}", job.state)), state),
            Cell::text(destination),
            Cell::text(job.file.as_deref().unwrap_or_default()),
            Cell::number(job.bytes),
            Cell::time(visit, job.created_at),
        ]
    };
    Table::new(["Delivery key", "State", "Destination", "File", "Bytes", "Created"], jobs.iter().map(row))
}

pub(super) fn search_box(visit: &Visit<'_>, destinations: &[DestinationSummary]) -> Markup {
    html! {
        form.search role="search" action="/jobs" {
            input #search name="q" value=[visit.parameter("q")] aria-label="Search jobs" placeholder="A key or file name, or partner:acme state:unknown since:monday"
                autocomplete="off" autocapitalize="off" spellcheck="false" role="combobox" aria-autocomplete="list" aria-expanded="false" aria-controls="completions"
                data-terms=(json!(search::completions(destinations)));
            input type="hidden" name="tenant" value=[visit.tenant];
            button { "Search" }
            ul #completions role="listbox" aria-label="Completions" hidden {}
        }
    }
}

/// Other searches that may have been meant.
fn elsewhere(visit: &Visit<'_>, search: &str, destinations: &[DestinationSummary]) -> Markup {
    let encoded: String = url::form_urlencoded::byte_serialize(search.as_bytes()).collect();
    html! {
        div.buttons {
            @if destinations.iter().any(|one| one.partner.eq_ignore_ascii_case(search)) {
                a.button href=(visit.search_link(&format!("partner:{search}"))) { "Jobs of the partner " (search) }
            }
            @for other in visit.tenants.iter().map(|one| one.tenant).filter(|id| Some(*id) != visit.tenant).take(8) {
                a.button href={ "/jobs?q=" (encoded) "&tenant=" (other) } { "Search in " (visit.tenant_name(other)) }
            }
        }
    }
}
