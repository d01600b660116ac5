//! The page of one destination, in tabs. The first tab shows what needs attention, the share of files that were on
//! time, the balance and the latest deliveries.

use maud::{Html, html};
use serde_json::json;
use waybill_api::requests::attention::{ShowAttention, ShowLastDays};
use waybill_api::requests::destinations::ShowDestination;
use waybill_api::requests::fields::Limit;
use waybill_api::requests::job_reads::ListJobs;
use waybill_api::requests::owed_rows::BalanceRows;
use waybill_api::requests::schedules::{ListSchedules, ScheduleSummary};
use waybill_operations::attention::last_days::LastDays;
use waybill_operations::destinations::RETIRED;
use waybill_operations::destinations::destination_profile::DestinationProfile;
use waybill_operations::text::words::sentence;
use waybill_rules::attention::AttentionKind;

use super::{answers, attention, partner_actions as actions, partner_setup, rows, schedules};
use crate::layout::Page;
use crate::visit::{Result, Visit};
use crate::widgets::days::strip;
use crate::widgets::form::Form;
use crate::widgets::text::{next_due, number, prose, recent};
use crate::widgets::{badge, card};

pub(super) async fn page(visit: &Visit<'_>, typed: &str) -> Result<Page> {
    let profile = visit.ask(ShowDestination { destination: typed.to_owned() }).await?;
    let summary = &profile.summary;
    let mut schedules = visit.ask(ListSchedules { runs: None }).await?;
    schedules.retain(|one| one.destination == summary.destination);
    let runs = actions::run_now_buttons(visit, &profile, &schedules).await?;
    let wanted = visit.parameter("tab");
    let tab = tabs_of(&profile).map(|(key, _)| key).find(|key| wanted.as_deref() == Some(key)).unwrap_or("overview");
    let content = match tab {
        "schedule" => schedule(visit, &profile, &schedules, &runs),
        "rows" => rows::record(visit, &profile),
        "answers" => answers::of_destination(visit, &profile).await?,
        "setup" => partner_setup::tab(visit, &profile).await?,
        _ => overview(visit, &profile, &schedules).await?,
    };
    let body = html! {
        div #partner.stack data-live {
            div.heading {
                h1 { (summary.name) " " (badge(&summary.status)) }
                @if summary.status != RETIRED { div.buttons { (actions::main(visit, &profile, &schedules, &runs)) (actions::pause(visit, &profile)) } }
            }
            (tabs(visit, &profile, tab))
            @if let Some(why) = &summary.why {
                div.note.warn.remedies { p { (prose(visit, &sentence(why))) } div.buttons { (actions::remedies(visit, &profile)) } }
            }
            (content)
        }
    };
    Ok(Page::new(&summary.name, body).live(5))
}

/// The tabs that a destination has, each by its name in the address and its title.
fn tabs_of(profile: &DestinationProfile) -> impl Iterator<Item = (&'static str, &'static str)> {
    [
        Some(("overview", "Overview")),
        Some(("schedule", "Schedule")),
        (!profile.keyed_queries.is_empty()).then_some(("rows", "Rows")),
        profile.answers.as_ref().map(|_| ("answers", "Answers")),
        Some(("setup", "Setup")),
    ]
    .into_iter()
    .flatten()
}

pub(super) fn tabs(visit: &Visit<'_>, profile: &DestinationProfile, current: &str) -> Html {
    let destination = profile.summary.destination;
    html! {
        nav.page-tabs aria-label="This partner" {
            @for (key, title) in tabs_of(profile) {
                a href=(visit.tab_link(destination, key)) aria-current=[(key == current).then_some("page")] { (title) }
            }
            a href=(visit.link(&format!("/partners/{destination}/statement"), &[])) aria-current=[(current == "statement").then_some("page")] { "Statement" }
        }
    }
}

async fn overview(visit: &Visit<'_>, profile: &DestinationProfile, schedules: &[ScheduleSummary]) -> Result<Html> {
    let (summary, destination) = (&profile.summary, Some(profile.summary.destination.to_string()));
    let time_zone = Some(visit.preferences.zone.name().to_owned());
    let (jobs, last_days, needs) = futures::try_join!(
        visit.ask(ListJobs { destination: destination.clone(), limit: Limit(8), ..ListJobs::default() }),
        visit.ask(ShowLastDays { destination, destinations: Vec::new(), time_zone }),
        visit.ask(ShowAttention {})
    )?;
    let mut needs = attention::of_destination(needs, summary.destination);
    // The note above already shows this concern, with its buttons.
    needs.concerns.retain(|concern| concern.kind != AttentionKind::NeedsAttention);
    let inbox = attention::card(visit, &needs).await?;
    Ok(html! {
        div.figures {
            @if profile.withholds_rows { (balance(visit, profile)) }
            @if let Some(last) = last_days.first() { (on_time(visit, last)) }
        }
        @if let Some(problem) = schedules.iter().find_map(schedules::problem) {
            p.note.warn { a href=(visit.tab_link(summary.destination, "schedule")) { "A schedule needs attention." } " " (problem) }
        }
        (inbox)
        div.jobs { (card("Last deliveries", &html! {
            (super::jobs::table(visit, &jobs.items).markup("No jobs yet."))
            @if !jobs.items.is_empty() { a href=(visit.search_link(&format!("destination:\"{}\"", summary.name))) { "All jobs" } }
        })) }
    })
}

fn balance(visit: &Visit<'_>, profile: &DestinationProfile) -> Html {
    let (record, destination) = (&profile.record_of_rows, profile.summary.destination);
    let check = Form::new::<BalanceRows>("Balance now", json!({ "destination": destination }))
        .means("Waybill compares its ledger of sent rows with your database. Nothing is sent.");
    card(
        "Balance",
        &html! {
            (super::balance::picture(visit, record))
            div.buttons { (check.button(visit)) (rows::owed(visit, profile)) }
        },
    )
}

fn on_time(visit: &Visit<'_>, last: &LastDays) -> Html {
    let counts = last.punctuality.unwrap_or_default();
    card(
        "Files on time",
        &html! {
            p.figure title="Delivered by the deadline, or on the due date if there is no deadline" {
                @if let Some(percent) = counts.percent() {
                    b { (percent) "%" } " " span.faint { (number(counts.on_time.into())) " of " (number(counts.files.into())) " in the last 30 days" }
                } @else { b { "–" } " " span.faint { "no data yet" } }
            }
            (strip(visit, last))
            div.heading {
                span {
                    span.faint { "Last delivery: " }
                    @if let Some((job, at)) = last.last_job.zip(last.last_delivered_at) { a href=(visit.job_link(job)) { (recent(visit, at)) } } @else { "none yet" }
                }
                span { span.faint { "Next due: " } @if let Some(at) = last.next_due_at { (next_due(visit, at)) } @else { "none is planned" } }
            }
        },
    )
}

fn schedule(visit: &Visit<'_>, profile: &DestinationProfile, all: &[ScheduleSummary], runs: &[Html]) -> Html {
    card(
        "Schedule",
        &html! {
            @if let Some(expected) = &profile.expected { p { (prose(visit, expected)) } }
            @else if all.is_empty() { p.faint { "There is no schedule, so jobs are created manually or through the \
                 API. To be notified when a file is missing, add " code { "[destination.expected]" } " to destinations.toml." } }
            (schedules::of_destination(visit, all, if runs.len() > 1 { runs } else { &[] }))
        },
    )
}
