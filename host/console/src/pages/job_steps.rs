//! The line of steps on a job's page: built, approved, delivered, accepted. It has only the steps that apply.

use maud::{Html, html};
use waybill_operations::attention::states::Tone;
use waybill_operations::destinations::destination_profile::DestinationProfile;
use waybill_operations::explain::{DeliveryState, Story};
use waybill_operations::jobs::JobSummary;
use waybill_rules::answers::AnswerResult;
use waybill_store::Timestamp;

use crate::visit::Visit;
use crate::widgets::days::class;
use crate::widgets::text::recent;

/// A step is green once it is taken, and grey until it is reached.
struct Step {
    name: &'static str,
    tone: Tone,
    remark: Option<String>,
    at: Option<Timestamp>,
}

impl Step {
    const fn new(name: &'static str, tone: Tone) -> Self {
        Self { name, tone, remark: None, at: None }
    }

    fn saying(self, remark: impl Into<String>) -> Self {
        Self { remark: Some(remark.into()), ..self }
    }

    fn at(self, at: Option<Timestamp>) -> Self {
        Self { at, ..self }
    }
}

pub(super) fn line(visit: &Visit<'_>, job: &JobSummary, story: &Story, destination: &DestinationProfile) -> Html {
    let steps = [
        Some(built(job, story, destination)),
        approved(job, destination),
        Some(delivered(job, story)),
        accepted(job, destination),
    ];
    html! {
        ol.journey aria-label="Steps" {
            @for step in steps.into_iter().flatten() {
                li.(class(step.tone)) {
                    b { (step.name) }
                    small {
                        @if let Some(remark) = &step.remark { span { (remark) } " " }
                        @if let Some(at) = step.at { (recent(visit, at)) }
                    }
                }
            }
        }
    }
}

fn is_open(job: &JobSummary) -> bool {
    ["Queued", "Running", "Delivering"].contains(&job.status.as_str())
}

/// The step that is not taken yet, or never will be.
fn ahead(name: &'static str, job: &JobSummary) -> Step {
    Step::new(name, Tone::Idle).saying(if is_open(job) { "not yet" } else { "no" })
}

fn built(job: &JobSummary, story: &Story, destination: &DestinationProfile) -> Step {
    if job.uploaded_as.is_some() || !destination.builds_files() {
        return Step::new("Uploaded", Tone::Good).at(Some(job.created_at));
    }
    let authorized = story.timeline.iter().find(|line| line.kind == "DeliveryAuthorized").map(|line| line.at);
    let at = job.kept_files.last().map(|file| file.built_at).or(authorized);
    if at.is_some() || job.file.is_some() || job.pieces.is_some() {
        Step::new("Built", Tone::Good).at(at)
    } else if story.receipt.is_some() {
        Step::new("Built", Tone::Good).saying("by another job")
    } else if job.failure_reason.as_deref() == Some("BuildFailed") {
        Step::new("Built", Tone::Bad).saying("failed")
    } else if job.status == "Running" {
        Step::new("Built", Tone::Busy).saying("in progress")
    } else {
        ahead("Built", job)
    }
}

fn approved(job: &JobSummary, destination: &DestinationProfile) -> Option<Step> {
    let kept = job.kept_files.last();
    if job.awaits_approval {
        Some(Step::new("Approved", Tone::Warn).saying("waiting for approval"))
    } else if let Some((file, person)) = kept.and_then(|file| Some((file, file.approved_by.as_ref()?))) {
        Some(Step::new("Approved", Tone::Good).saying(format!("by {person}")).at(file.approved_at))
    } else {
        // A file that was sent without an approval predates the rule that requires one, so it has no such step.
        let applies = kept.map_or(destination.keeping.approval && job.file.is_none(), |file| file.awaits_approval);
        applies.then(|| ahead("Approved", job))
    }
}

fn delivered(job: &JobSummary, story: &Story) -> Step {
    let step = |tone| Step::new("Delivered", tone);
    if let Some(pieces) = &job.pieces {
        let is_whole = job.status == "Completed" && pieces.delivered == pieces.total;
        let tone = if is_whole {
            Tone::Good
        } else if pieces.under_way > 0 {
            Tone::Busy
        } else {
            Tone::Warn
        };
        return step(tone).saying(pieces.in_short());
    }
    if let Some(receipt) = &story.receipt {
        let step = step(Tone::Good).at(receipt.delivered_at);
        return if receipt.job == job.job { step } else { step.saying("by another job") };
    }
    match (story.delivery.state, job.set.as_ref().filter(|set| set.job == job.job && set.delivered > 0)) {
        (DeliveryState::Unknown | DeliveryState::Found, _) => step(Tone::Warn).saying("not known"),
        (_, Some(set)) => step(Tone::Warn).saying(format!("{} of {} files", set.delivered, set.files)),
        (DeliveryState::UnderWay, _) if job.status == "Delivering" || !is_open(job) => {
            step(Tone::Busy).saying("in progress")
        }
        _ if job.failure_reason.as_ref().is_some_and(|reason| reason != "BuildFailed") => {
            step(Tone::Bad).saying("failed")
        }
        _ => ahead("Delivered", job),
    }
}

fn accepted(job: &JobSummary, destination: &DestinationProfile) -> Option<Step> {
    let step = |tone| Step::new("Accepted", tone);
    if let Some(answer) = job.answer.as_ref().filter(|answer| answer.kind.is_against()) {
        return Some(step(Tone::Bad).saying(format!("they {}", answer.kind.verb())).at(Some(answer.seen_at)));
    }
    if let Some(standing) = &job.standing {
        let tone = match standing.result {
            Some(AnswerResult::PartlyAccepted) => Tone::Warn,
            Some(AnswerResult::Refused) => Tone::Bad,
            _ if standing.is_overdue || standing.answer_with_notices.is_some() => Tone::Warn,
            _ if standing.unmatched_parts > 0 => Tone::Warn,
            _ if standing.is_accepted_by_silence() => Tone::Good,
            Some(AnswerResult::Accepted) => Tone::Good,
            Some(AnswerResult::Received) | None => Tone::Busy,
        };
        return Some(step(tone).saying(&standing.summary).at(standing.answered_at));
    }
    match (&job.answer, &job.awaited) {
        (Some(answer), _) => Some(step(Tone::Good).at(Some(answer.seen_at))),
        (None, Some(_)) => Some(step(Tone::Busy).saying("no answer yet")),
        (None, None) => (destination.answers.is_some() && job.status != "Completed").then(|| ahead("Accepted", job)),
    }
}
