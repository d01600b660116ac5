//! Shows the steps of a job's explanation as buttons. `waybill_operations` decides which steps are possible.

use maud::{Markup, html};
use serde_json::json;
use waybill_api::requests::fields::job_tag;
use waybill_api::requests::{decisions, destinations, holds, job_changes, partners, replacements};
use waybill_operations::destinations::DestinationSummary;
use waybill_operations::explain::{Consequence, OfferedStep, Story};
use waybill_operations::jobs::JobSummary;
use waybill_operations::words::without_commands;
use waybill_operations::{Action, Input, Outcome};

use super::kept_files;
use crate::visit::Visit;
use crate::widgets::form::{Form, optional};
use crate::widgets::text::{label, place_of, prose};

/// The reason that is recorded for a replacement which needed no decision.
const FIRST_SENDING: &str = "Sent from the job's page. Nothing had reached the partner.";

/// The actions on the page of one job.
pub(super) struct Actions<'a> {
    pub visit: &'a Visit<'a>,
    pub job: &'a JobSummary,
    pub story: &'a Story,
    /// Where a queued job can be sent instead.
    pub destinations: &'a [DestinationSummary],
}

impl Actions<'_> {
    /// The advice, with the one button that carries it out.
    pub fn recommended(&self) -> Markup {
        let Some(recommended) = &self.story.recommended else { return html! {} };
        let step = self.story.next.iter().find(|step| step.action.is_some() && step.action == recommended.action);
        html! {
            div.advice {
                p { (prose(self.visit, &recommended.advice)) }
                @match &recommended.action {
                    Some(Action::Replace { job, .. }) if recommended.is_first_sending => {
                        @let known = json!({ "job": job.id, "reason": FIRST_SENDING, "only_if_unsent": true });
                        (self.at_once("send", &Form::new::<replacements::ReplaceJob>("Send it now", known)))
                    }
                    Some(action) => (self.button(action, &step.map_or(recommended.advice.clone(), means))),
                    None => {}
                }
            }
        }
    }

    /// The way out for a file that is no longer needed.
    pub fn dismissal(&self) -> Markup {
        let recommended = self.story.recommended.as_ref().and_then(|one| one.action.as_ref());
        let way_out = self
            .story
            .way_out
            .as_ref()
            .filter(|action| Some(*action) != recommended)
            .and_then(|action| form(self, action, false));
        html! { @if let Some(form) = way_out { div.buttons { span.faint { "Is it no longer needed?" } (form.button(self.visit)) } } }
    }

    /// The button that sends this job's kept files again, if that is possible.
    pub fn resend(&self) -> Markup {
        let step = self.story.next.iter().find(|step| self.is_own_resend(step));
        html! { @if let Some((step, action)) = step.and_then(|step| Some((step, step.action.as_ref()?))) { (self.button(action, &means(step))) } }
    }

    fn is_own_resend(&self, step: &OfferedStep) -> bool {
        matches!(step.action, Some(Action::Resend(job)) if job.id == self.job.job)
    }

    /// True if a replacement would send the kept file, and could build a new one instead.
    fn can_build_anew(&self) -> bool {
        let sends_kept_file =
            self.story.next.iter().any(|step| step.consequences.contains(&Consequence::SendsKeptFile));
        sends_kept_file && self.job.set.is_none() && self.job.resends.is_none()
    }

    /// Every possible step that has no button elsewhere on the page.
    pub fn others(&self) -> Markup {
        // *Send it now* has no dialog, so the replacement is listed too if its dialog has a choice.
        let recommended = self
            .story
            .recommended
            .as_ref()
            .filter(|recommended| !(recommended.is_first_sending && self.can_build_anew()));
        let recommended = recommended.and_then(|recommended| recommended.action.as_ref());
        html! {
            ul.rows {
                @for step in self.story.next.iter().filter(|step| !self.is_own_resend(step) && (recommended.is_none() || step.action.as_ref() != recommended)) {
                    li {
                        div { (prose(self.visit, &means(step))) }
                        @if let Some(action) = &step.action { (self.button(action, &means(step))) }
                    }
                }
            }
        }
    }

    fn button(&self, action: &Action, means: &str) -> Markup {
        let is_held = self.story.next.iter().any(|step| step.action == Some(Action::AcceptLoss));
        match (action, form(self, action, is_held)) {
            // A look changes nothing at the partner, and the page shows what it finds.
            (Action::Look(_), Some(form)) if !is_held => self.at_once("look", &form),
            (_, Some(form)) => form.means(means).button(self.visit),
            (_, None) => {
                let (to, name) = place_of(self.visit, action);
                html! { @if to != self.visit.job_link(self.job.job) { a.button href=(to) { (name) } } }
            }
        }
    }

    /// A button that acts without a dialog.
    fn at_once(&self, id: &str, form: &Form) -> Markup {
        html! { div.action id=(id) data-direct { (form.inline(self.visit)) } }
    }
}

/// What a step means, without what only a terminal needs.
fn means(step: &OfferedStep) -> String {
    without_commands(&step.means.replace(" (generated, or set with --key)", ""))
}

pub(super) fn scope_lines(job: &JobSummary) -> impl Iterator<Item = String> {
    job.scope
        .as_object()
        .into_iter()
        .flatten()
        .map(|(name, value)| format!("{name}={}", value.as_str().map_or(value.to_string(), str::to_owned)))
}

/// The form for an action. `None` if the action is done on another page.
fn form(page: &Actions<'_>, action: &Action, is_held: bool) -> Option<Form> {
    let (shown, all) = (page.job, page.destinations);
    let parameters = html! { label { "Parameters" textarea name="scope" rows="3" { (scope_lines(shown).collect::<Vec<_>>().join("\n")) } small { "name=value, one a line." } } };
    let decision = |form: Form| {
        form.reason().required("evidence", "Evidence", "Where it can be found: a ticket, an email, the partner's log.")
    };
    let said = |outcome| if outcome == Outcome::Completed { "delivered" } else { "not delivered" };
    Some(match *action {
        Action::Look(job) if is_held => Form::new::<partners::SearchDestination>("Look at the partner", json!({ "job": job.id, "destination": shown.destination })),
        Action::Look(job) => Form::new::<job_changes::RequestLook>("Look at the partner", json!({ "job": job.id })),
        Action::Cancel(job) => Form::new::<job_changes::CancelJob>(match shown.status.as_str() { "Queued" => "Cancel the job", "Running" => "Request cancellation", _ => "Cancel the delivery" }, json!({ "job": job.id })).reason(),
        Action::Dismiss(job) => super::attention::dismiss(job.id),
        Action::Approve { job, checksum: None, .. } => Form::new::<holds::ApproveJob>("Approve", json!({ "job": job.id })).reason(),
        Action::Approve { job, checksum: Some(ref checksum), by_second_person } => kept_files::approval(page.visit, shown, page.story, job.id, checksum, by_second_person),
        Action::ReleaseTurn(job) => Form::new::<holds::ReleaseTurn>("Let later jobs pass", json!({ "job": job.id })).reason(),
        Action::GiveUp { job, has_rows } => super::rows::give_up(job.id, has_rows),
        Action::ReleaseRows { job, destination } => super::rows::release_of_job(destination, job.id, false),
        Action::ListOwedRows { destination, .. } => super::rows::owed(destination),
        Action::Adopt(job) => Form::new::<replacements::AdoptFile>("Adopt the file", json!({ "job": job.id })).reason(),
        Action::Resend(job) => kept_files::resend(json!({ "job": job.id }), shown.kept_files.len() > 1),
        Action::ReleaseRefusedRows { job, destination } => super::rows::release_of_job(destination, job.id, true),
        Action::StartNow { job, version } => Form::new::<job_changes::EditJob>("Start now", json!({ "job": job.id, "if_match": job_tag(version, "Queued"), "start_now": true })),
        Action::Edit { job, version } => Form::new::<job_changes::EditJob>("Change the job", json!({ "job": job.id, "if_match": job_tag(version, "Queued"), "scope": {} }))
            .with(parameters)
            .with(html! { label { "Destination" select name="destination" { @for one in all { option value=(one.destination) selected[one.destination == shown.destination] { (one.name) } } } } })
            .with(optional("not_before", "datetime-local", "New start time", "Without it, the start time stays as it is.")),
        Action::Create { destination: Some(destination), needs_key, .. } => {
            let form = Form::new::<job_changes::CreateJob>("Create a new job", json!({ "destination": destination })).with(parameters);
            if needs_key {
                form.required("delivery_key", "Delivery key", "This job's key is used up, so the new job needs another.")
            } else {
                form.with(optional("delivery_key", "text", "Delivery key", "Without it, one is made."))
            }
        }
        Action::EnableDestination { destination, .. } => Form::new::<destinations::EnableDestination>("Enable the destination", json!({ "destination": destination })).reason(),
        Action::ResumeDestination { destination, .. } => Form::new::<destinations::ResumeDestination>("Resume the destination", json!({ "destination": destination, "keep_disabled": true })),
        Action::Reconcile { job, attempt, outcome } => {
            decision(Form::new::<decisions::ReconcileJob>(&format!("Settle as {}", said(outcome)), json!({ "job": job.id, "attempt": attempt, "outcome": outcome })))
        }
        Action::Correct { job, attempt, to } => {
            let tag = job_tag(shown.version, if to == Outcome::Completed { "Failed" } else { "Completed" });
            decision(Form::new::<decisions::CorrectJob>(&format!("Correct to {}", said(to)), json!({ "job": job.id, "attempt": attempt, "to": to, "if_match": tag })))
        }
        Action::Replace { job, file_removed } => Form::new::<replacements::ReplaceJob>("Send a replacement", json!({ "job": job.id })).reason().with(html! {
            label.check { input type="checkbox" name="file_removed" required[file_removed]; (label(Input::FileRemoved)) }
            @if page.can_build_anew() { label.check { input type="checkbox" name="build_anew"; "Build the file anew with today's data, in place of the kept one" } }
            (optional("cannot_upload", "text", label(Input::CannotUpload), "Needed only if one might. If you are wrong, the partner may get the file twice."))
            (optional("overwrite_agreement", "text", label(Input::OverwriteAgreement), "Where it is written down. Without it, nothing is overwritten."))
        }),
        Action::Show(_) | Action::Explain(_) | Action::Watch(_) | Action::Create { .. } | Action::ListJobs { .. } | Action::ListDestinations { .. }
        | Action::CheckServer { .. } | Action::AnswerQuestion { .. } | Action::AcceptLoss => return None,
    })
}
