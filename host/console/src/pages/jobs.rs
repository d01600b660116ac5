//! The page that lists and searches jobs, with actions on the selected jobs and on all that were found.

use maud::{Html, html};
use serde_json::json;
use waybill_api::requests::bulk::CancelJobs;
use waybill_api::requests::destinations::ListDestinations;
use waybill_api::requests::fields::Words;
use waybill_api::requests::job_reads::ListJobs;
use waybill_api::verbs::GiveUp;
use waybill_operations::OperationError;
use waybill_operations::attention::states::{Badge, detail_of_job};
use waybill_operations::destinations::DestinationSummary;
use waybill_operations::explain::Mention;
use waybill_operations::explain::PartnerAnswer;
use waybill_operations::jobs::{JobSummary, search};
use waybill_operations::text::words::bounded;

use super::row_list::{self, Found};
use crate::layout::Page;
use crate::visit::{Result, Visit};
use crate::widgets::days::{called, delivery, state_badge};
use crate::widgets::form::Form;
use crate::widgets::selection::{self, BulkAction};
use crate::widgets::table::{Cell, Choice, Table, pager, pages};
use crate::widgets::text::{prose, refusal};
use crate::widgets::{audited, card, is_shown, search_field};

/// The list shortens a reason to this length. The job's page has the whole reason.
const MOST_OF_A_REASON: usize = 160;

const FOUND_ROWS: &str = "found-rows";

const VIEWS: [(&str, &str); 8] = [
    ("All", ""),
    ("Outcome unknown", "is:outcome-unknown"),
    ("Failed", "is:failed"),
    ("Incomplete", "is:incomplete"),
    ("Needs approval", "is:needs-approval"),
    ("Waiting", "is:waiting"),
    ("Sending", "is:sending"),
    ("Today", "on:today"),
];

/// What can be done with the selected jobs. An action whose answer has `answers` is shown with a row for each job.
fn bulk_actions() -> Vec<BulkAction> {
    vec![
        BulkAction {
            form: Form::new::<CancelJobs>("Cancel the jobs", json!({}))
                .means("Queued jobs are canceled, and running jobs are asked to stop. You see a result for each job.")
                .reason(),
            field: "previewed",
        },
        BulkAction {
            form: Form::new::<GiveUp>("Give up", json!({}))
                .means(
                    "Nothing more is sent for these deliveries. Jobs with owed rows are not changed: give those \
                     up on their own pages.",
                )
                .reason(),
            field: "each_job",
        },
    ]
}

pub(super) async fn list(visit: &Visit<'_>) -> Result<Page> {
    let (search, destinations) =
        (visit.parameter("q").unwrap_or_default(), visit.ask(ListDestinations { retired: true }).await?);
    let read = |limit, cursor| {
        visit.ask(ListJobs {
            search: Some(search.clone()),
            time_zone: Some(visit.preferences.zone.clone().into()),
            limit,
            cursor,
            ..ListJobs::default()
        })
    };
    let jobs = pages(visit, read).await;
    // Each reading of rows is recorded in the audit log, so a refresh keeps those that the page has.
    let is_skipped = is_shown(visit, FOUND_ROWS) || visit.parameter("cursor").is_some();
    let has_jobs = jobs.as_ref().ok().map(|page| !page.items.is_empty());
    let is_download_of_jobs = has_jobs == Some(true) && visit.parameter("format").is_some();
    let (rows, why_no_rows) =
        match row_list::search(visit, if is_skipped || is_download_of_jobs { "" } else { &search }, has_jobs).await? {
            Found::Page(page) => return Ok(page),
            Found::Card(card) => (card, None),
            Found::Nothing(why) => (html! {}, why),
        };
    let why_no_rows = why_no_rows.filter(|_| has_jobs == Some(false));
    let rows = html! { (rows) @if let Some(why) = why_no_rows { p.faint { (prose(visit, &why)) } } };
    let rows = audited(visit, FOUND_ROWS, async { Ok(rows) }).await;
    let mut may_have_open = false;
    let (results, table) = match jobs {
        Ok(page) => {
            may_have_open = page.next.is_some()
                || page
                    .items
                    .iter()
                    .any(|job| job.awaits_standing_order || ["Queued", "Running"].contains(&job.status.as_str()));
            let mut table = table(visit, &page.items);
            if visit.may::<CancelJobs>() {
                let choice = |job: &JobSummary| {
                    Some(Choice { id: job.job.to_string(), name: name_of(visit, job), is_apart: false })
                };
                table = table.with_choices(page.items.iter().map(choice));
            }
            let none = if search.is_empty() {
                "No jobs yet."
            } else {
                "No jobs match in this tenant. Partial keys, file names and references are searched only in the \
                 newest 5,000 jobs."
            };
            (
                html! { @if let Some(understood) = &page.understood { p.faint { (understood) } } div.card.jobs { (table.markup(none)) @if page.items.is_empty() { (elsewhere(visit, &search, &destinations)) } } (pager(visit, page.next.as_deref())) },
                Some(download(visit, &page.items)),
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
        div #jobs.stack data-live { (rows) (results) }
        (selection::bar(visit, "Selected jobs", bulk_actions()))
    };
    Ok(Page { table, ..Page::new("Jobs", body) }.live(3))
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
        .means(&format!("{} Only the jobs below are canceled. You see a result for each one.", preview.sentence))
        .reason();
    let body = html! {
        div.heading {
            h1 { @if search.is_empty() { "Cancel all jobs of this tenant" } @else { "Cancel the jobs matching " code { (search) } } }
            a href=(visit.search_link(&search)) { "Back to the list" }
        }
        @if let Some(understood) = &preview.about.understood { p.faint { (understood) } }
        @if !jobs.is_empty() { div.card { (form.inline(visit)) } }
        div.preview { (card("Matching jobs when this page was opened", &table(visit, jobs).markup("All matching jobs have ended, so there is nothing to cancel."))) }
    };
    Ok(Page::new("Cancel jobs", body))
}

/// What the job's delivery is called, after the name of its destination.
pub(super) fn name_of(visit: &Visit<'_>, job: &JobSummary) -> String {
    called(visit, &job.delivery_key, job.original_created_at.unwrap_or(job.created_at))
}

pub(super) fn table(visit: &Visit<'_>, jobs: &[JobSummary]) -> Table {
    let row = |job: &JobSummary| {
        // If the partner has answered, the reason is left out, because it would repeat the answer in the remark.
        let remarks = job
            .reason
            .iter()
            .filter(|_| job.answer.is_none())
            .map(|reason| bounded(reason, MOST_OF_A_REASON))
            .chain(remark(job));
        let remarks = detail_of_job(job).map(str::to_owned).into_iter().chain(remarks);
        let below = job
            .replaces
            .map(|_| "retry")
            .into_iter()
            .chain(job.file_or_pieces().as_deref())
            .collect::<Vec<_>>()
            .join(" · ");
        [
            Cell::new("", delivery(visit, job.job, &job.destination_name, &name_of(visit, job), &below)),
            Cell::new(
                "",
                html! { (state_badge(Badge::of_job(job))) @for remark in remarks { small { (prose(&visit.mentioning(Mention::of_standing(job.standing.as_ref()).chain(Mention::in_warning(&remark))), &remark)) } } },
            ),
            Cell::number(job.rows),
            Cell::recent(visit, job.created_at),
            Cell::recent(visit, job.delivered_at),
        ]
    };
    Table::new(["Delivery", "State", "Rows", "Created", "Delivered"], jobs.iter().map(row))
}

/// The table for the CSV, which has more columns than fit on a page.
fn download(visit: &Visit<'_>, jobs: &[JobSummary]) -> Table {
    let row = |job: &JobSummary| {
        [
            Cell::text(&job.delivery_key),
            Cell::text(&remark(job).map_or(job.state.clone(), |remark| format!("{}. {remark}", job.state))),
            Cell::text(&job.destination_name),
            Cell::text(job.file.as_deref().unwrap_or_default()),
            Cell::number(job.bytes),
            Cell::time(visit, job.created_at),
            Cell::time(visit, job.delivered_at),
            Cell::text(job.reason.as_deref().unwrap_or_default()),
            Cell::text(Badge::of_job(job).word),
        ]
    };
    Table::new(
        ["Delivery key", "State", "Destination", "File", "Bytes", "Created", "Delivered", "Reason", "Delivery state"],
        jobs.iter().map(row),
    )
}

/// What a person should know before relying on the job's state.
fn remark(job: &JobSummary) -> Option<String> {
    let answer = job.result().map(str::to_owned).or(job.answer.as_ref().map(PartnerAnswer::in_few_words));
    let answer = answer.map(|words| format!("Partner: {words}"));
    job.alert.clone().or(answer).or(job.awaits_standing_order.then(|| "It will be retried automatically.".to_owned()))
}

pub(super) fn search_box(visit: &Visit<'_>, destinations: &[DestinationSummary]) -> Html {
    let texts = ("Search jobs", "A row, key or file name, or partner:NAME is:failed on:tuesday");
    let search = visit.parameter("q").unwrap_or_default();
    search_field(visit, visit.jobs_path(), texts, &search, &search::completions(destinations))
}

/// Other searches that may have been meant.
pub(super) fn elsewhere(visit: &Visit<'_>, search: &str, destinations: &[DestinationSummary]) -> Html {
    let encoded: String = url::form_urlencoded::byte_serialize(search.as_bytes()).collect();
    html! {
        div.buttons {
            @if let Some(meant) = search::suggestion(search, destinations) {
                a href=(visit.search_link(&meant)) { "Search for " code { (meant) } }
            }
            @for other in visit.tenants.iter().map(|one| one.tenant).filter(|id| Some(*id) != visit.named_tenant()).take(8) {
                a.button href={ "/jobs?q=" (encoded) "&tenant=" (other) } { "Search in " (visit.tenant_name(other)) }
            }
        }
    }
}
