//! The inbox: what needs a person, the worst first, each row with its one button.

use maud::{Html, html};
use serde_json::json;
use uuid::Uuid;
use waybill_api::requests::attention::ListAdvice;
use waybill_api::requests::installation::{ListHosts, SnoozeFindings};
use waybill_api::verbs::Resume;
use waybill_operations::attention::inbox::{self, About, Item};
use waybill_operations::attention::overview::Attention;
use waybill_operations::explain::JobAdvice;
use waybill_operations::explain::Mention;
use waybill_rules::attention::AttentionKind;
use waybill_store::health::Concern;

use super::job_actions::{dismiss, in_a_row, rarely_needed};
use crate::visit::{Result, Visit};
use crate::widgets::days::state_badge;
use crate::widgets::form::Form;
use crate::widgets::text::{number, prose, recent};

/// Further rows are folded away. They only lead to their pages, so their advice is not read.
const SHOWN_AT_FIRST: usize = 10;

/// Keeps only what is about one destination.
pub(super) fn of_destination(mut needs: Attention, destination: Uuid) -> Attention {
    needs.problems.retain(|problem| problem.destination == destination);
    needs.concerns.retain(|concern| concern.destination == destination);
    needs.findings.retain(|finding| finding.destinations.contains(&destination));
    Attention { problem_count: 0, ..needs }
}

pub(super) fn items<'a>(visit: &Visit<'_>, needs: &'a Attention) -> Vec<Item<'a>> {
    inbox::items(needs, &visit.preferences.zone, waybill_telemetry::wall_clock())
}

/// It is empty if nothing needs a person.
pub(super) async fn card(visit: &Visit<'_>, needs: &Attention) -> Result<Html> {
    let all = items(visit, needs);
    let (first, more) = all.split_at(all.len().min(SHOWN_AT_FIRST));
    let jobs: Vec<_> = first.iter().filter_map(|item| item.about.job()).collect();
    let advice = if jobs.is_empty() { Vec::new() } else { visit.ask(ListAdvice { jobs }).await? };
    Ok(html! { @if !all.is_empty() {
        section #attention.card aria-label="Needs attention" {
            h2 { "Needs attention " span.count { (all.len()) } }
            ul.inbox { @for item in first { (row_with_action(visit, item, &advice)) } }
            @if !more.is_empty() { details #more-attention {
                summary { (more.len()) " more" }
                ul.inbox { @for item in more { (row(visit, item, None, None)) } }
            } }
            @if needs.problem_count as usize > needs.problems.len() {
                p.faint { "In all, " (number(needs.problem_count.into())) " files need attention. " a href=(visit.search_link("is:disputed,refused,failed,overdue,outcome-unknown,incomplete")) { "List their jobs" } }
            }
        }
    } })
}

fn row_with_action(visit: &Visit<'_>, item: &Item<'_>, all: &[JobAdvice]) -> Html {
    let own = &item.about.place().map_or_else(|| visit.clone(), |(tenant, _)| visit.within(tenant));
    let Some(job) = item.about.job() else {
        let form = form_without_job(item.about).filter(|form| form.is_allowed(own));
        return row(visit, item, None, form.map(|form| form.about(&item.title).button(own)));
    };
    let advice = all.iter().find(|advice| advice.job.job == job);
    row(visit, item, advice, advice.and_then(|advice| in_a_row(own, advice, &item.title)))
}

fn form_without_job(about: About<'_>) -> Option<Form> {
    match about {
        About::File(missing) => Some(dismiss(missing.id)),
        About::Concern(Concern { kind: AttentionKind::NeedsAttention, destination, .. }) => Some(
            Form::new::<Resume>("Resume", json!({ "destination": destination }))
                .means("Fix the cause first. Waiting jobs are retried as soon as you resume.")
                .with(rarely_needed(&super::rows::anyway())),
        ),
        About::Check(check) if page_of_check(check).is_none() => Some(
            Form::new::<SnoozeFindings>("Snooze", json!({ "check": check }))
                .means("Silence alerts and notifications for the current findings. New findings are still reported.")
                .with(html! { label { "For" select name="expires_in_seconds" {
                    @for (days, words) in [(1, "a day"), (7, "a week"), (30, "30 days")] { option value=(days * 86_400) { (words) } }
                    (super::health::permanently(check))
                } } })
                .reason(),
        ),
        About::Hosts | About::Concern(_) | About::Check(_) => None,
    }
}

/// Without a `button`, the row gets one that leads to its page.
fn row(visit: &Visit<'_>, item: &Item<'_>, advice: Option<&JobAdvice>, button: Option<Html>) -> Html {
    let page = page_of(visit, item.about);
    let other_tenant =
        item.about.place().map(|(tenant, _)| tenant).filter(|tenant| visit.named_tenant() != Some(*tenant));
    let visit = &other_tenant.map_or_else(|| visit.clone(), |tenant| visit.within(tenant));
    let since = match item.about {
        About::File(problem) => Some(problem.since),
        About::Concern(concern) => concern.created_at,
        About::Hosts | About::Check(_) => None,
    };
    let mentions = Mention::of_standing(advice.and_then(|advice| advice.job.standing.as_ref()));
    let mentions = mentions.chain(Mention::in_warning(&item.why));
    let amount = advice.and_then(|advice| advice.open_amount.as_deref());
    html! {
        li id=[item.about.job().map(|job| format!("needs-{job}"))] .can-wait[item.about.can_wait()] {
            (state_badge(item.badge))
            div.what {
                a.plain href=(page) { (item.title) }
                @if let Some(tenant) = other_tenant { span.faint { " (tenant " (visit.tenant_name(tenant)) ")" } }
                @if let Some(amount) = amount { " " span.amount { (amount) } span.faint { " open" } }
                small { (prose(&visit.mentioning(mentions), &item.why)) }
            }
            span.since { @if let Some(since) = since { (recent(visit, since)) } }
            div.next { (button.unwrap_or_else(|| html! { a.button href=(page) { "Open" } })) }
        }
    }
}

/// The page on which the row's matter is dealt with. It may be another tenant's.
fn page_of(visit: &Visit<'_>, about: About<'_>) -> String {
    let Some((tenant, destination)) = about.place() else {
        let page = if let About::Check(check) = about { page_of_check(check) } else { None };
        return visit.link(if visit.may::<ListHosts>() { page.unwrap_or("/system") } else { "/partners" }, &[]);
    };
    match (about.job(), about) {
        (Some(job), _) => format!("/jobs/{job}?tenant={tenant}"),
        (None, About::Concern(Concern { answer: Some(answer), .. })) => format!("/answers/{answer}?tenant={tenant}"),
        (None, About::Concern(concern)) => {
            format!("/partners/{destination}?tab={}&tenant={tenant}", tab_of(&concern.kind))
        }
        (None, About::Hosts | About::File(_) | About::Check(_)) => format!("/partners/{destination}?tenant={tenant}"),
    }
}

/// The tab of the destination's page that has the remedy for this kind of concern.
fn tab_of(kind: &AttentionKind) -> &'static str {
    match kind {
        AttentionKind::ScheduleStuck => "schedule",
        AttentionKind::AnswersNotFetched | AttentionKind::OtherFilesTaken | AttentionKind::AnswerOverdue => "answers",
        AttentionKind::SerialHeld
        | AttentionKind::AutomaticRetryPaused
        | AttentionKind::NeedsAttention
        | AttentionKind::QueryFails => "setup",
        AttentionKind::SourceBehind
        | AttentionKind::BalanceFailed
        | AttentionKind::RowsBacklog
        | AttentionKind::RowsHeld
        | AttentionKind::RowsLimited
        | AttentionKind::RowsMissed
        | AttentionKind::RowsQuestion
        | AttentionKind::RowsWithoutJob => "rows",
        _ => "overview",
    }
}

/// `None` if what the check finds is fixed outside the console.
const fn page_of_check(check: &AttentionKind) -> Option<&'static str> {
    match check {
        AttentionKind::OpenPeriods
        | AttentionKind::SchedulesOverlap
        | AttentionKind::QueryChanged
        | AttentionKind::Bundles => Some("/partners"),
        AttentionKind::DeadLetters => Some("/system/dead-letters"),
        AttentionKind::Restore => Some("/system/database"),
        _ => None,
    }
}
