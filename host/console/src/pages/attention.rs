//! The card of what needs a person, on the day's page.

use std::collections::BTreeMap;

use maud::{Markup, html};
use serde_json::json;
use uuid::Uuid;
use waybill_api::requests::owed::DismissJobs;
use waybill_operations::owed::attention::{Attention, CONCERNS};
use waybill_operations::words::{bounded, sentence, without_commands};
use waybill_store::health::Concern;
use waybill_store::owed::days::DueFile;
use waybill_store::owed::findings::RecordedFinding;
use waybill_store::owed::problems::Problem;

use crate::visit::Visit;
use crate::widgets::days::state_badge;
use crate::widgets::form::Form;
use crate::widgets::text::{number, prose, recent};

/// The others of a long list are folded away.
const SHOWN_AT_FIRST: usize = 5;

/// The form that dismisses one job or one missing file.
pub(super) fn dismiss(id: Uuid) -> Form {
    dismiss_all("Dismiss", json!({ "jobs": [id] }))
}

pub(super) fn dismiss_all(title: &str, known: serde_json::Value) -> Form {
    Form::new::<DismissJobs>(title, known)
        .means("A dismissed file no longer needs a person. Nothing is sent, and nothing is canceled.")
        .reason()
}

/// Leaves out the problems that the day's table shows.
pub(super) fn apart_from(mut needs: Attention, files: &[DueFile]) -> Attention {
    let is_shown = |problem: &Problem| {
        files.iter().any(|file| file.problem == Some(problem.id) || (file.job.is_some() && file.job == problem.job))
    };
    needs.problems.retain(|problem| !is_shown(problem));
    needs
}

/// Keeps only the files that one destination is owed.
pub(super) fn files_of(mut needs: Attention, destination: Uuid) -> Attention {
    needs.problems.retain(|problem| problem.destination == destination);
    Attention { problem_count: 0, concerns: Vec::new(), findings: Vec::new(), ..needs }
}

/// `also` is true if the day's table has files that need a person too.
pub(super) fn card(visit: &Visit<'_>, needs: &Attention, also: bool) -> Markup {
    if needs.is_empty() {
        return html! {};
    }
    let problems: Vec<_> = needs.problems.iter().map(|one| problem(visit, one)).collect();
    let concerns: Vec<_> = needs.concerns.iter().map(|one| concern(visit, one)).collect();
    let mut checks = BTreeMap::<_, Vec<_>>::new();
    for finding in &needs.findings {
        checks.entry(&finding.check).or_default().push(finding);
    }
    html! {
        section #attention.card {
            h2 { @if also { "Also needs a person" } @else { "Needs a person" } }
            ul.rows.needs {
                @if needs.stopped { li { span.badge.bad { "Stopped" } div { "Nothing is delivered, because no host with the role worker, or none with the role upkeep, is running." } } }
                (folded(&problems))
                (folded(&concerns))
                @for (check, findings) in checks { (check_row(visit, check, &findings)) }
            }
            @if needs.problem_count > 50 { p.faint { "In all, " (number(needs.problem_count.into())) " files need a person. " a href=(visit.search_link("state:failed,rejected")) { "List the failed jobs" } } }
        }
    }
}

fn folded(rows: &[Markup]) -> Markup {
    let (first, more) = rows.split_at(if rows.len() > SHOWN_AT_FIRST + 1 { SHOWN_AT_FIRST } else { rows.len() });
    html! {
        @for one in first { (one) }
        @if !more.is_empty() { li { details { summary { (more.len()) " more" } ul.rows.needs { @for one in more { (one) } } } } }
    }
}

/// The page of a job or a destination, which may be another tenant's.
fn page_of(tenant: Uuid, destination: Uuid, job: Option<Uuid>) -> String {
    job.map_or(format!("/partners/{destination}"), |job| format!("/jobs/{job}")) + &format!("?tenant={tenant}")
}

fn of_tenant(visit: &Visit<'_>, tenant: Uuid) -> Markup {
    html! { @if visit.tenant != Some(tenant) { span.faint { " (tenant " (visit.tenant_name(tenant)) ")" } } }
}

fn problem(visit: &Visit<'_>, one: &Problem) -> Markup {
    html! {
        li {
            (state_badge(one.state))
            div {
                a href=(page_of(one.tenant, one.destination, one.job)) { (one.file.as_deref().or(one.delivery_key.as_deref()).unwrap_or("An expected file")) }
                " for " (one.destination_name) (of_tenant(visit, one.tenant))
                small { (prose(visit, one.why.as_deref().unwrap_or_default())) }
            }
            span.faint { (recent(visit, one.since)) }
            @if one.job.is_none() && visit.tenant == Some(one.tenant) { (dismiss(one.id).button(visit)) }
        }
    }
}

fn concern(visit: &Visit<'_>, one: &Concern) -> Markup {
    let (_, name, meaning) = CONCERNS.into_iter().find(|(kind, ..)| *kind == one.kind).unwrap_or_default();
    let page = match one.answer {
        Some(answer) => format!("/answers/{answer}?tenant={}", one.tenant),
        None => page_of(one.tenant, one.destination, one.job),
    };
    html! {
        li {
            span.badge.warn { (name) }
            div {
                a href=(page) { (one.subject) }
                @if one.subject != one.destination_name { " for " (one.destination_name) } (of_tenant(visit, one.tenant))
                small { @if let Some(why) = &one.why { (prose(visit, &bounded(&sentence(why), 300))) } @else { (meaning) } }
            }
        }
    }
}

fn check_row(visit: &Visit<'_>, check: &str, findings: &[&RecordedFinding]) -> Markup {
    let page = match check {
        "open_periods" | "schedules_overlap" | "query_changed" | "bundles" => "/partners",
        "dead_letters" => "/system/dead-letters",
        "restore" => "/system/database",
        _ => "/system",
    };
    html! {
        @if let Some(first) = findings.first() {
            li {
                span.badge.warn { (sentence(&check.replace('_', " ")).trim_end_matches('.')) }
                div {
                    a href=(visit.link(page, &[])) { (bounded(&first.finding, 300)) }
                    @if findings.len() > 1 { " and " (findings.len() - 1) " more" }
                    small { (prose(visit, &without_commands(&first.advice))) }
                }
            }
        }
    }
}
