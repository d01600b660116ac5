//! Shows the steps of a job's explanation as buttons. `waybill_operations` decides which steps are possible.

use maud::{Markup, html};
use serde_json::json;
use waybill_api::requests::fields::job_tag;
use waybill_api::requests::{decisions, holds, job_changes, partners, replacements};
use waybill_operations::explain::OfferedStep;
use waybill_operations::jobs::JobSummary;
use waybill_operations::{Action, Input, Outcome};

use crate::visit::Visit;
use crate::widgets::form::{Form, optional};
use crate::widgets::text::{label, place_of, prose};

pub(super) fn list(visit: &Visit<'_>, job: &JobSummary, steps: &[OfferedStep]) -> Markup {
    let is_held = steps.iter().any(|step| step.action == Some(Action::AcceptLoss));
    html! {
        ul.rows {
            @for step in steps {
                @let means = step.means.replace(" (generated, or set with --key)", "");
                li {
                    div { (prose(visit, &means)) }
                    @match step.action.as_ref().map(|action| (action, form(job, action, is_held))) {
                        Some((_, Some(form))) => (form.means(&means).button(visit)),
                        Some((action, None)) => {
                            @let (to, name) = place_of(visit, action);
                            @if to != visit.job_link(job.job) { a.button href=(to) { (name) } }
                        }
                        None => {}
                    }
                }
            }
        }
    }
}

pub(super) fn scope_lines(job: &JobSummary) -> impl Iterator<Item = String> {
    job.scope
        .as_object()
        .into_iter()
        .flatten()
        .map(|(name, value)| format!("{name}={}", value.as_str().map_or(value.to_string(), str::to_owned)))
}

/// The form for an action. `None` if the action is done on another page.
fn form(shown: &JobSummary, action: &Action, is_held: bool) -> Option<Form> {
    let decision = |form: Form| {
        form.reason().required("evidence", "Evidence", "Where it can be found: a ticket, an email, the partner's log.")
    };
    let said = |outcome| if outcome == Outcome::Completed { "delivered" } else { "not delivered" };
    Some(match *action {
        Action::Look(job) if is_held => Form::new::<partners::SearchDestination>("Look at the partner", json!({ "job": job.id, "destination": shown.destination })),
        Action::Look(job) => Form::new::<job_changes::RequestLook>("Look at the partner", json!({ "job": job.id })),
        Action::Cancel(job) => Form::new::<job_changes::CancelJob>(match shown.status.as_str() { "Queued" => "Cancel the job", "Running" => "Request cancellation", _ => "Cancel the delivery" }, json!({ "job": job.id })).reason(),
        Action::Approve(job) => Form::new::<holds::ApproveJob>("Approve", json!({ "job": job.id })).reason(),
        Action::ReleaseTurn(job) => Form::new::<holds::ReleaseTurn>("Let later jobs pass", json!({ "job": job.id })).reason(),
        Action::Adopt(job) => Form::new::<replacements::AdoptFile>("Adopt the file", json!({ "job": job.id })).reason(),
        Action::StartNow { job, version } => Form::new::<job_changes::EditJob>("Start now", json!({ "job": job.id, "if_match": job_tag(version, "Queued"), "start_now": true })),
        Action::Edit { job, version } => Form::new::<job_changes::EditJob>("Change parameters", json!({ "job": job.id, "if_match": job_tag(version, "Queued"), "scope": {} }))
            .with(html! { label { "Parameters" textarea name="scope" rows="3" { (scope_lines(shown).collect::<Vec<_>>().join("\n")) } small { "name=value, one a line." } } }),
        Action::Reconcile { job, attempt, outcome } => {
            decision(Form::new::<decisions::ReconcileJob>(&format!("Settle as {}", said(outcome)), json!({ "job": job.id, "attempt": attempt, "outcome": outcome })))
        }
        Action::Correct { job, attempt, to } => {
            let tag = job_tag(shown.version, if to == Outcome::Completed { "Failed" } else { "Completed" });
            decision(Form::new::<decisions::CorrectJob>(&format!("Correct to {}", said(to)), json!({ "job": job.id, "attempt": attempt, "to": to, "if_match": tag })))
        }
        Action::Replace { job, file_removed } => Form::new::<replacements::ReplaceJob>("Send a replacement", json!({ "job": job.id })).reason().with(html! {
            label.check { input type="checkbox" name="file_removed" required[file_removed]; (label(Input::FileRemoved)) }
            (optional("cannot_upload", "text", label(Input::CannotUpload), "Needed only if one might. If you are wrong, the partner may get the file twice."))
            (optional("overwrite_agreement", "text", label(Input::OverwriteAgreement), "Where it is written down. Without it, nothing is overwritten."))
        }),
        Action::Show(_) | Action::Explain(_) | Action::Watch(_) | Action::Create { .. } | Action::ListJobs { .. } | Action::ListDestinations { .. }
        | Action::CheckServer { .. } | Action::EnableDestination { .. } | Action::ResumeDestination { .. } | Action::AcceptLoss => return None,
    })
}
