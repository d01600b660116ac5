//! Shows the steps of a job's explanation as buttons. `waybill_operations` decides which steps are possible.

use maud::{Html, html};
use serde_json::json;
use uuid::Uuid;
use waybill_api::requests::fields::job_tag;
use waybill_api::requests::{holds, job_changes, partners, periods, replacements};
use waybill_api::verbs::{GiveUp, Resend, Resume, Retry, Settle};
use waybill_operations::destinations::DestinationSummary;
use waybill_operations::explain::{Consequence, JobAdvice, OfferedStep, Recommendation, Story};
use waybill_operations::jobs::JobSummary;
use waybill_operations::{Action, Input, Outcome};
use waybill_rules::access::AccessRole;
use waybill_store::rows::owed::WhyOwed;

use super::kept_files;
use crate::visit::Visit;
use crate::widgets::form::{Form, optional};
use crate::widgets::text::{label, place_of, prose};

/// The reason that is recorded for a replacement which needed no decision.
const FIRST_SENDING: &str = "Sent from the console. Nothing had reached the partner.";
const RETRY: &str = "Retry";
const GIVE_UP: &str = "Give up";

/// The actions on the page of one job.
pub(super) struct Actions<'a> {
    pub visit: &'a Visit<'a>,
    pub job: &'a JobSummary,
    pub story: &'a Story,
    /// Where a queued job can be sent instead.
    pub destinations: &'a [DestinationSummary],
}

/// What the form of an action depends on. A job's page and a row of the inbox both have this.
struct Offer<'a> {
    visit: &'a Visit<'a>,
    job: &'a JobSummary,
    recommended: Option<&'a Recommendation>,
    next: &'a [OfferedStep],
    destinations: &'a [DestinationSummary],
}

impl Offer<'_> {
    fn meaning(&self, action: &Action) -> Option<String> {
        self.next.iter().find(|step| step.action.as_ref() == Some(action)).map(|step| step.means.clone())
    }

    /// True if a replacement would send the kept file, and could build a new one instead.
    fn can_build_anew(&self) -> bool {
        let sends_kept_file = self.next.iter().any(|step| step.consequences.contains(&Consequence::SendsKeptFile));
        sends_kept_file && self.job.set.is_none() && self.job.resends.is_none() && self.job.piece_of.is_none()
    }
}

impl Actions<'_> {
    fn offer(&self) -> Offer<'_> {
        let Self { visit, job, story, destinations } = *self;
        Offer { visit, job, recommended: story.recommended.as_ref(), next: &story.next, destinations }
    }

    /// The advice, with the one button that carries it out, and the way out for a file that is no longer needed.
    pub fn recommended(&self) -> Html {
        let recommended = self.story.recommended.as_ref();
        if let Some(recommended) = recommended.filter(|_| self.is_decided_by_row()) {
            return html! { div.advice { p { (prose(self.visit, &recommended.advice)) } } };
        }
        let way_out = self.way_out().and_then(|action| form(&self.offer(), action, false));
        html! { @if recommended.is_some() || way_out.is_some() { div.advice {
            @if let Some(recommended) = recommended.filter(|one| !matches!(one.action, Some(Action::Approve { checksum: Some(_), .. })) || self.job.comparison.is_none()) { p { (prose(self.visit, &recommended.advice)) } }
            div.buttons {
                @if let Some((recommended, action)) = recommended.and_then(|one| Some((one, one.action.as_ref()?))) { div.recommended {
                    @if let Some(form) = first_sending(&self.offer()) { (self.at_once("send", &form)) }
                    @else if let Some(form) = settlement(&self.offer()) { (form.button(self.visit)) }
                    @else { (self.button(action, &self.offer().meaning(action).unwrap_or_else(|| recommended.advice.clone()))) }
                } }
                @if let Some(form) = way_out { (form.button(self.visit)) }
            }
        } } }
    }

    /// True if the page's table of rows has the buttons, in place of those that treat all rows alike.
    fn is_decided_by_row(&self) -> bool {
        let action = self.story.recommended.as_ref().and_then(|one| one.action.as_ref());
        let has_invalid = self.job.keyed_rows.as_ref().is_some_and(|rows| rows.owed.counts.contains_key(&WhyOwed::Bad));
        let is_about_rows = has_refused_rows_to_review(&self.offer())
            || (has_invalid && matches!(action, Some(Action::ListOwedRows { .. })));
        is_about_rows && super::row_list::is_shown(self.visit, self.job)
    }

    /// What gives the delivery up, unless that is what is recommended.
    fn way_out(&self) -> Option<&Action> {
        let recommended = self.story.recommended.as_ref().and_then(|one| one.action.as_ref());
        self.story.way_out.as_ref().filter(|_| !recommended.is_some_and(gives_up))
    }

    /// The buttons for a delivered file that the partner cannot find.
    pub fn if_lost(&self) -> Html {
        let steps: Vec<_> = self.story.next.iter().filter(|step| self.is_for_lost_file(step)).collect();
        html! { @if !steps.is_empty() { div.advice.if-lost {
            p.faint { "If the partner cannot find the file:" }
            div.buttons { @for step in steps { @if let Some(action) = &step.action { (self.button(action, &step.means)) } } }
        } } }
    }

    fn is_for_lost_file(&self, step: &OfferedStep) -> bool {
        let needs_nobody = self.story.recommended.is_none();
        // A check makes the job disputed if the partner had agreed to keep the file, and its advice has no button.
        let is_only_missing = self.story.check_result.is_some()
            && self.story.answer.is_none()
            && self.story.recommended.as_ref().is_some_and(|one| one.action.is_none());
        self.job.status == "Completed"
            && match step.action {
                Some(Action::Resend(job) | Action::ResendRows(job)) => {
                    job.id == self.job.job && (needs_nobody || is_only_missing)
                }
                Some(Action::Look(_)) => needs_nobody,
                Some(Action::Create { .. }) => needs_nobody && self.story.check_result.is_some(),
                _ => false,
            }
    }

    /// Every possible step that has no button elsewhere on the page.
    pub fn others(&self) -> Html {
        // The recommended retry has no dialog, so it is listed too if its dialog has a choice.
        let recommended = self
            .story
            .recommended
            .as_ref()
            .filter(|recommended| !(recommended.is_first_sending && self.offer().can_build_anew()));
        let recommended = recommended.and_then(|recommended| recommended.action.as_ref());
        let by_row = self.is_decided_by_row();
        let recommended = recommended.filter(|_| !by_row);
        let is_elsewhere = |action: &Action| {
            Some(action) == recommended
                || (gives_up(action) && self.story.way_out.is_some())
                || (matches!(action, Action::Reconcile { .. }) && settlement(&self.offer()).is_some())
        };
        // The first step is the recommendation, whose text is at the top of the page.
        let is_first_shown =
            self.story.recommended.is_some() && self.story.next.first().is_some_and(|step| step.action.is_none());
        html! {
            ul.rows {
                @for step in self.story.next.iter().skip(is_first_shown.into()).filter(|step| !self.is_for_lost_file(step) && !step.action.as_ref().is_some_and(is_elsewhere)) {
                    li {
                        div { (prose(self.visit, &step.means)) }
                        @if let Some(action) = &step.action { (self.button(action, &step.means)) }
                    }
                }
                @if let Some(form) = self.way_out().filter(|_| by_row).and_then(|action| form(&self.offer(), action, false)) {
                    li { div { "Give up all rows that need a decision." } (form.button(self.visit)) }
                }
            }
        }
    }

    fn button(&self, action: &Action, means: &str) -> Html {
        let is_held = self.story.next.iter().any(|step| step.action == Some(Action::AcceptLoss));
        match (action, form(&self.offer(), action, is_held)) {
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
    fn at_once(&self, id: &str, form: &Form) -> Html {
        html! { div.action id=(id) data-direct { (form.inline(self.visit)) } }
    }
}

/// If some of them were refused as duplicates, no action on all of them is recommended.
fn has_refused_rows_to_review(offer: &Offer<'_>) -> bool {
    let retries_rows = |action: &Action| matches!(action, Action::ReleaseRefusedRows { .. });
    offer.recommended.is_some_and(|recommended| match &recommended.action {
        Some(action) => retries_rows(action),
        None => offer.next.iter().filter_map(|step| step.action.as_ref()).any(retries_rows),
    })
}

/// The one button of a job's row in the inbox. `None` if the person has to see the job's page first.
pub(super) fn in_a_row(visit: &Visit<'_>, advice: &JobAdvice, title: &str) -> Option<Html> {
    let JobAdvice { job, recommended, next, .. } = advice;
    let offer = Offer { visit, job, recommended: recommended.as_ref(), next, destinations: &[] };
    let recommended = offer.recommended.and_then(|one| Some((&one.advice, one.action.as_ref()?)));
    // Nobody should approve a file, or pay a refused row again, without having seen it.
    if matches!(recommended, Some((_, Action::Approve { .. }))) || has_refused_rows_to_review(&offer) {
        return Some(html! { a.button href=(visit.job_link(job.job)) { "Review" } });
    }
    let (advice, action) = recommended?;
    let form = match (action, first_sending(&offer).or_else(|| settlement(&offer))) {
        (Action::Look(_), _) => return None,
        // The row has no room for the advice, so the dialog has it.
        (_, Some(form)) => form.means(advice),
        (_, None) => form(&offer, action, false)?.means(&offer.meaning(action).unwrap_or_else(|| advice.clone())),
    };
    let form = if matches!(action, Action::ReleaseRows { .. }) { form.titled("Retry rows") } else { form };
    form.is_allowed(visit).then(|| form.about(title).button(visit))
}

/// The retry of a file of which nothing has reached the partner, if that is recommended.
fn first_sending(offer: &Offer<'_>) -> Option<Form> {
    let recommended = offer.recommended.filter(|one| one.is_first_sending)?;
    let Some(Action::Replace { job, .. }) = &recommended.action else { return None };
    let known = json!({ "job": job.id, "reason": FIRST_SENDING, "only_if_unsent": true });
    Some(Form::new::<Retry>(RETRY, known))
}

/// One form for both outcomes, if settling is recommended. Neither is chosen at first.
fn settlement(offer: &Offer<'_>) -> Option<Form> {
    let (visit, recommended) = (offer.visit, offer.recommended?);
    let Some(Action::Reconcile { job, attempt, .. }) = &recommended.action else { return None };
    let outcomes = offer.next.iter().filter_map(|step| match &step.action {
        Some(Action::Reconcile { job: its, outcome, .. }) if its == job => Some((*outcome, &step.means)),
        _ => None,
    });
    let choice = html! { fieldset.choices {
        legend { "What has happened?" }
        @for (outcome, means) in outcomes { label.check {
            input type="radio" name="outcome" required value=(json!(outcome).as_str().unwrap_or_default());
            span { b { "It was " (said(outcome)) } small { (prose(visit, means)) } }
        } }
    } };
    Some(decision(Form::new::<Settle>("Settle", json!({ "job": job.id, "attempt": attempt })).with(choice)))
}

/// True if this person's give-up of a file that awaits an approval is a refusal.
fn is_approver(visit: &Visit<'_>) -> bool {
    let has = |role| visit.caller.grants.allow(role, visit.tenant);
    !has(AccessRole::Operator) || (has(AccessRole::Approver) && !has(AccessRole::Admin))
}

const fn gives_up(action: &Action) -> bool {
    matches!(action, Action::GiveUp { .. } | Action::Dismiss(_) | Action::ReleasePosition { .. })
}

fn decision(form: Form) -> Form {
    form.reason().required("evidence", "Evidence", "Where it can be found: a ticket, an email, the partner's log.")
}

/// The script unfolds these fields if the form's plan asks for one, or is refused.
pub(super) fn rarely_needed(fields: &Html) -> Html {
    html! { details { summary { "More options" } div.fields { (fields) } } }
}

fn said(outcome: Outcome) -> &'static str {
    if outcome == Outcome::Completed { "delivered" } else { "not delivered" }
}

pub(super) fn scope_lines(job: &JobSummary) -> impl Iterator<Item = String> {
    job.scope
        .as_object()
        .into_iter()
        .flatten()
        .map(|(name, value)| format!("{name}={}", value.as_str().map_or(value.to_string(), str::to_owned)))
}

/// The form for an action. `None` if the action is done on another page.
fn form(page: &Offer<'_>, action: &Action, is_held: bool) -> Option<Form> {
    let (shown, all) = (page.job, page.destinations);
    let parameters = html! { label { "Parameters" textarea name="scope" rows="3" { (scope_lines(shown).collect::<Vec<_>>().join("\n")) } small { "name=value, one per line." } } };
    let cannot_upload = optional(
        "cannot_upload",
        "text",
        label(Input::CannotUpload),
        "Required only if an earlier attempt might still be running. If you are wrong, the partner may get the file \
         twice.",
    );
    Some(match *action {
        Action::Look(job) if is_held => Form::new::<partners::SearchDestination>("Check for the file", json!({ "job": job.id, "destination": shown.destination })),
        Action::Look(job) => Form::new::<job_changes::RequestLook>("Check for the file", json!({ "job": job.id })),
        Action::Cancel(job) => Form::new::<job_changes::CancelJob>(match shown.status.as_str() { "Queued" => "Cancel the job", "Running" => "Request cancellation", _ => "Cancel the delivery" }, json!({ "job": job.id })).reason(),
        Action::Dismiss(job) => dismiss(job.id),
        Action::Approve { job, checksum: None, .. } => Form::new::<holds::ApproveJob>("Approve", json!({ "job": job.id })).reason(),
        Action::Approve { job, checksum: Some(ref checksum), by_second_person } => kept_files::approval(page.visit, shown, job.id, checksum, by_second_person),
        Action::ReleasePosition { job, is_unknown } => Form::new::<GiveUp>(GIVE_UP, json!({ "job": job.id, "anyway": is_unknown })).needing(AccessRole::Operator).reason(),
        Action::GiveUp { job, .. } if shown.awaits_approval && is_approver(page.visit) => Form::new::<GiveUp>("Refuse", json!({ "job": job.id }))
            .means("The file is not sent. Your name and reason go to the operators, and to whoever approves the next version.").reason(),
        Action::GiveUp { job, ref choices, .. } => super::rows::give_up(job.id, choices),
        Action::Retry(job) if shown.pieces.is_some() => Form::new::<Retry>(RETRY, json!({ "job": job.id })).reason().with(rarely_needed(&cannot_upload)),
        Action::Retry(job) => Form::new::<Retry>(RETRY, json!({ "job": job.id })).reason(),
        Action::ReleaseRows { job, .. } | Action::ReleaseRefusedRows { job, .. } => Form::new::<Retry>(&format!("Retry the {} rows", shown.standing.as_ref().map_or("refused", |one| one.refused_or_returned())), json!({ "job": job.id })).reason(),
        Action::RunNow { destination, .. } => Form::new::<periods::RunNow>("Run now", json!({ "destination": destination }))
            .means("This sends the next file now, with all rows that are due."),
        Action::Adopt(job) => Form::new::<replacements::AdoptFile>("Adopt the file", json!({ "job": job.id })).reason(),
        Action::Resend(job) => kept_files::resend(json!({ "job": job.id }), shown.kept_files.len() > 1),
        Action::ResendRows(job) => Form::new::<Resend>("Resend", json!({ "job": job.id, "build_anew": true })).reason(),
        Action::StartNow { job, version } => Form::new::<job_changes::EditJob>("Start now", json!({ "job": job.id, "if_match": job_tag(version, "Queued"), "start_now": true })),
        Action::Edit { job, version } => Form::new::<job_changes::EditJob>("Change the job", json!({ "job": job.id, "if_match": job_tag(version, "Queued"), "scope": {} }))
            .with(parameters)
            .with(html! { label { "Destination" select name="destination" { @if all.iter().all(|one| one.destination != shown.destination) { option value=(shown.destination) selected { (shown.destination_name) } } @for one in all { option value=(one.destination) selected[one.destination == shown.destination] { (one.name) } } } } })
            .with(optional("not_before", "datetime-local", "New start time", "Leave blank to keep the current start time.")),
        Action::Create { destination: Some(destination), needs_key, .. } => {
            let form = Form::new::<job_changes::CreateJob>("Create a new job", json!({ "destination": destination })).with(parameters);
            if needs_key {
                form.required("delivery_key", "Delivery key", "This job's key cannot be reused, so enter a new one.")
            } else {
                form.with(optional("delivery_key", "text", "Delivery key", "Leave blank to generate one."))
            }
        }
        Action::EnableDestination { destination, .. } => Form::new::<Resume>("Resume", json!({ "destination": destination })).reason().with(rarely_needed(&super::rows::anyway())),
        Action::ResumeDestination { destination, .. } => Form::new::<Resume>("Resume", json!({ "destination": destination })).with(rarely_needed(&super::rows::anyway())),
        Action::Reconcile { job, attempt, outcome } => {
            decision(Form::new::<Settle>(&format!("Settle as {}", said(outcome)), json!({ "job": job.id, "attempt": attempt, "outcome": outcome })))
        }
        Action::Correct { job, attempt, to, is_refused } => {
            decision(Form::new::<Settle>(&format!("Settle as {}", said(to)), json!({ "job": job.id, "attempt": attempt, "outcome": to, "anyway": !is_refused })))
        }
        Action::Replace { job, file_removed, is_unknown } => if is_unknown {
            Form::new::<Resend>("Resend anyway", json!({ "job": job.id, "anyway": true }))
        } else {
            Form::new::<Retry>(RETRY, json!({ "job": job.id }))
        }.reason().with(html! {
            @let removed = html! { label.check { input type="checkbox" name="file_removed" required[file_removed]; (label(Input::FileRemoved)) } };
            @if file_removed { (removed) }
            @if page.can_build_anew() { label.check { input type="checkbox" name="build_anew"; "Rebuild the file from current data instead of sending the stored copy" } }
            (rarely_needed(&html! {
                @if !file_removed { (removed) }
                (cannot_upload)
                (optional("overwrite_agreement", "text", label(Input::OverwriteAgreement), "Where the agreement is documented. If you leave this blank, nothing is overwritten."))
            }))
        }),
        Action::Show(_) | Action::Explain(_) | Action::Watch(_) | Action::Create { .. } | Action::ListJobs { .. } | Action::ListDestinations { .. }
        | Action::CheckServer { .. } | Action::AnswerQuestion { .. } | Action::ConfirmLedger { .. } | Action::ListOwedRows { .. } | Action::AcceptLoss => return None,
    })
}

/// Gives up a missing file, or a delivery of which nothing can leave, blocks or is owed. It only has to close the problem.
pub(super) fn dismiss(id: Uuid) -> Form {
    Form::new::<GiveUp>(GIVE_UP, json!({ "job": id })).needing(AccessRole::Operator).reason()
}
