//! The buttons of a destination's page.

use maud::{Html, html};
use serde_json::{Value, json};
use waybill_api::requests::destinations::{PauseDestination, RetireDestination};
use waybill_api::requests::partners::{CheckServer, PreviewFile};
use waybill_api::requests::periods::RunNow;
use waybill_api::requests::schedules::ScheduleSummary;
use waybill_api::verbs::Resume;
use waybill_operations::OperationError;
use waybill_operations::destinations::destination_profile::DestinationProfile;
use waybill_operations::destinations::{DISABLED, NEEDS_ATTENTION, RETIRED};

use super::parameters;
use crate::visit::{Result, Visit};
use crate::widgets::form::{self, Form, optional};
use crate::widgets::text::refusal;

const RUN_NOW: &str = "Run now";

fn known(profile: &DestinationProfile) -> Value {
    json!({ "destination": profile.summary.destination })
}

/// The buttons beside the heading. Several schedules have their "Run now" beside their own names instead.
pub(super) fn main(
    visit: &Visit<'_>,
    profile: &DestinationProfile,
    schedules: &[ScheduleSummary],
    run_now: &[Html],
) -> Html {
    let summary = &profile.summary;
    let preview = Form::new::<PreviewFile>("Preview", known(profile))
        .means(
            "This builds the file and shows its first lines. Nothing is sent, and the audit records that you saw them.",
        )
        .with(html! { @if schedules.iter().all(|one| one.removed) { (parameters::fields(profile)) } });
    html! {
        @if let [only] = run_now { div.recommended { (only) } }
        @if profile.builds_files() { (preview.button(visit)) }
        a.button href=(visit.link("/new", &[("destination", &summary.destination.to_string())])) {
            @if profile.builds_files() { "New job" } @else { "Send a file" }
        }
    }
}

pub(super) fn pause(visit: &Visit<'_>, profile: &DestinationProfile) -> Html {
    let form = Form::new::<PauseDestination>("Disable", known(profile))
        .means("New and queued jobs wait until someone resumes this partner. Running jobs continue.")
        .reason();
    html! { @if profile.summary.status != DISABLED { (form.button(visit)) } }
}

pub(super) fn retire(visit: &Visit<'_>, profile: &DestinationProfile) -> Html {
    let form = Form::new::<RetireDestination>("Retire", known(profile))
        .means(
            "Retiring a partner stops its schedules, refuses new jobs and hides it from lists. Anything still \
             owed continues to need attention. Its history is kept, and Resume undoes this.",
        )
        .reason()
        .with(form::check("dry_run", "Only show what is still owed"));
    html! { @if profile.summary.status != RETIRED { div.buttons { (form.button(visit)) } } }
}

/// The buttons that make a destination ready again.
pub(super) fn remedies(visit: &Visit<'_>, profile: &DestinationProfile) -> Html {
    if profile.summary.status == waybill_operations::destinations::REFUSED {
        return html! {};
    }
    // If no command would resume the destination, it is waiting for a decision about its ledger.
    if profile.summary.status == NEEDS_ATTENTION && profile.summary.next.is_none() {
        return html! { a.button href=(visit.tab_link(profile.summary.destination, "rows")) { "Open the ledger" } };
    }
    let means = if profile.summary.status == RETIRED {
        "The partner accepts jobs again. The next run of each schedule covers the whole time since its last run."
    } else {
        "Waiting jobs are retried immediately."
    };
    let resume = Form::new::<Resume>("Resume", known(profile)).means(means).reason();
    let resume = resume.with(html! { @if profile.summary.next.is_some() { (super::rows::anyway()) } });
    html! { (check(visit, profile)) @if !["query fails", "jobs wait"].contains(&profile.summary.status.as_str()) { (resume.button(visit)) } }
}

pub(super) fn check(visit: &Visit<'_>, profile: &DestinationProfile) -> Html {
    Form::new::<CheckServer>("Check the server", known(profile))
        .means("A host logs in, writes a few scratch files under temporary names, and removes them again.")
        .button(visit)
}

/// One button for each active schedule, in their order, or a single one for a destination without a schedule.
pub(super) async fn run_now_buttons(
    visit: &Visit<'_>,
    profile: &DestinationProfile,
    schedules: &[ScheduleSummary],
) -> Result<Vec<Html>> {
    let mut buttons = Vec::new();
    for one in schedules.iter().filter(|one| !one.removed) {
        buttons.push(run_now(visit, profile, Some(&one.name)).await?);
    }
    if buttons.is_empty() && profile.builds_files() {
        buttons.push(run_now(visit, profile, None).await?);
    }
    Ok(buttons)
}

/// The dialog says what will be in the file, as a dry run has found it. The request then names that period.
async fn run_now(visit: &Visit<'_>, profile: &DestinationProfile, schedule: Option<&String>) -> Result<Html> {
    if !visit.may::<RunNow>() {
        return Ok(Form::new::<RunNow>(RUN_NOW, known(profile)).button(visit));
    }
    let destination = profile.summary.destination.to_string();
    let dry_run =
        RunNow { destination: destination.clone(), schedule: schedule.cloned(), dry_run: true, ..RunNow::default() };
    let plan = match visit.ask(dry_run).await {
        Ok(plan) => plan.about,
        Err(refused @ OperationError::Refused(_)) => return Ok(not_possible(visit, refused)),
        Err(error) => return Err(error),
    };
    let known = json!({ "destination": destination, "schedule": schedule, "period_start": plan.period_start });
    let form = Form::new::<RunNow>(RUN_NOW, known)
        .means(&plan.contents)
        .with(html! { @if !["ready", "refused", "query fails"].contains(&profile.summary.status.as_str()) { p.note.warn { "The job waits until the destination is ready." } } })
        .with(html! { @if schedule.is_none() { (parameters::fields(profile)) } })
        .with(optional("delivery_key", "text", "Delivery key", "What you and the partner call this delivery. Leave blank to generate one."));
    Ok(form.button(visit))
}

/// A button whose dialog only says why nothing can be run now.
fn not_possible(visit: &Visit<'_>, why: OperationError) -> Html {
    html! { div.action {
        button data-open aria-haspopup="dialog" { (RUN_NOW) "…" }
        div hidden { h2 { (RUN_NOW) } div.fields { (refusal(visit, why)) div.buttons { button type="button" data-close { "Close" } } } }
    } }
}
