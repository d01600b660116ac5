//! The page of one job: what happened, what the partner can be told, and what can be done now.

use maud::{Markup, html};
use waybill_api::requests::destinations::ShowDestination;
use waybill_api::requests::job_reads::{DownloadHistory, ExplainJob, JobHistory, ListJobs};
use waybill_operations::destination_profile::DestinationProfile;
use waybill_operations::explain::Line;
use waybill_operations::jobs::JobSummary;
use waybill_rules::zone::Zone;

use super::{audit, evidence, job_actions};
use crate::layout::Page;
use crate::visit::{Result, Visit};
use crate::widgets::table::{Cell, Table};
use crate::widgets::text::{number, prose, times};
use crate::widgets::{badge, card, copyable};

pub(super) async fn page(visit: &Visit<'_>, typed: &str) -> Result<Page> {
    let (history, story) = futures::try_join!(
        visit.ask(DownloadHistory { job: typed.to_owned() }),
        visit.ask(ExplainJob { job: typed.to_owned() })
    )?;
    let job = &history.job;
    let (destination, family) = futures::try_join!(
        visit.ask(ShowDestination { destination: job.destination.to_string() }),
        visit.ask(ListJobs { delivery_key: Some(job.delivery_key.clone()), ..ListJobs::default() }),
    )?;
    let zone = destination.zone();
    let body = html! {
        div #job.stack data-live {
            div.heading {
                h1 { (job.delivery_key) " " span role="status" { (badge(&story.state)) } }
                span.faint { "to " a href=(visit.destination_link(job.destination)) { (destination.summary.name) } }
            }
            div.columns.wide-first {
                div.stack {
                    (card("What happened", &html! {
                        @if job.alert.is_some() || story.answer.as_ref().is_some_and(|answer| answer.contradicts_the_record) { p.note.bad { "Read this before you rely on the state." } }
                        p.lead { (prose(visit, &story.status)) }
                        @if let Some(looks) = &story.later_looks { p.faint { (prose(visit, &looks.text)) } }
                    }))
                    (card("What you can tell the partner", &to_the_partner(visit, &story.to_the_partner)))
                    (card("What you can do now", &job_actions::list(visit, job, &story.next)))
                }
                div.stack {
                    (card("Details", &details(visit, job, &destination)))
                    @if family.items.len() > 1 { (card("Jobs with this key", &html! { ul.rows { @for other in family.items.iter().rev() { li {
                        div { a href=(visit.job_link(other.job)) { @if other.replaces.is_some() { "Replacement" } @else { "Original" } } @if other.job == job.job { " (this one)" } }
                        (badge(&other.state))
                    } } } })) }
                }
            }
            (card("Evidence", &evidence::section(visit, &history, zone.as_ref())))
            (card("Timeline", &timeline(visit, &story.timeline, zone.as_ref())))
            (card("Requests and their answers", &requests(visit, &history)))
        }
    };
    Ok(Page::new(&job.delivery_key, body).live(2))
}

/// Only what stands between the quotes is for the partner; the rest is advice.
fn to_the_partner(visit: &Visit<'_>, text: &str) -> Markup {
    let Some((before, (words, after))) =
        text.split_once('"').and_then(|(before, rest)| Some((before, rest.rsplit_once('"')?)))
    else {
        return html! { p { (prose(visit, text)) } };
    };
    html! { p { (prose(visit, before)) } (copyable(words)) p { (prose(visit, after)) } }
}

fn details(visit: &Visit<'_>, job: &JobSummary, destination: &DestinationProfile) -> Markup {
    html! {
        dl {
            dt { "Partner" } dd { (destination.summary.partner) }
            @if let Some(file) = &job.file { dt { "File" } dd { code { (file) } } }
            @if let Some(rows) = job.rows { dt { "Rows" } dd { (number(rows)) } }
            @if let Some(serial) = job.serial { dt { "Number" } dd { (serial) } }
            @for (name, at) in [("Created", Some(job.created_at)), ("Not before", job.not_before), ("Deadline", job.deadline), ("Not after", job.not_after)] {
                @if let Some(at) = at { dt { (name) } dd { (times(visit, at, destination.zone().as_ref())) } }
            }
            dt { "Created by" } dd { (job.created_by) }
            @for line in job_actions::scope_lines(job) { dt { "Parameter" } dd { code { (line) } } }
            dt { "Attempts" } dd { (job.attempts) }
            dt { "Permalink" } dd { a href=(visit.job_link(job.job)) { code { (job.job) } } }
        }
        a href=(visit.link(&format!("/v1/jobs/{}/history", job.job), &[])) { "Download the whole record" }
    }
}

fn timeline(visit: &Visit<'_>, lines: &[Line], zone: Option<&Zone>) -> Markup {
    html! {
        ol.timeline {
            @for (index, line) in lines.iter().enumerate() {
                li.person[line.attempt.is_none() || ["Reconciled", "Corrected"].contains(&line.kind.as_str())] {
                    @if line.kind == "Claimed" { h3 { "Attempt " (1 + lines.iter().take(index).filter(|line| line.kind == "Claimed").count()) } }
                    small { (times(visit, line.at, zone)) }
                    (prose(visit, &line.text))
                }
            }
        }
    }
}

fn requests(visit: &Visit<'_>, history: &JobHistory) -> Markup {
    let rows = history.requests.iter().map(|one| {
        [
            Cell::time(visit, one.recorded_at),
            Cell::text(&one.actor),
            audit::action(&one.action),
            Cell::text(one.reason.as_deref().unwrap_or_default()),
            audit::outcome(one.outcome.as_deref()),
        ]
    });
    Table::new(["When", "Who", "Request", "Reason", "Answer"], rows).markup("None is in the audit.")
}
