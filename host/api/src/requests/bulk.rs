//! Canceling many jobs: those that a person was shown, or all that a search finds.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_operations::actions::command_line;
use waybill_operations::text::words;
use waybill_operations::{JobRef, OperationError, Refusal, RefusalKind, jobs};
use waybill_rules::access::AccessRole;
use waybill_rules::job::status::Status;
use waybill_store::LARGEST_PAGE;

use super::fields::{Done, Words};
use super::job_changes::cancel_request;
use crate::operation::{Context, Operation, Result};
use crate::route::Route;

/// Cancel up to 500 jobs, with a result for each.
///
/// A dry run with a search lists the matching open jobs, newest first, and failed jobs that await an automatic retry.
/// Send their ids as `previewed` to cancel exactly those. Without `previewed`, the request applies to whatever matches
/// now.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CancelJobs {
    /// As for listing jobs. An empty one finds all. It is not used if `previewed` is given.
    pub search: Option<String>,
    pub time_zone: Option<String>,
    pub reason: Words,
    /// The jobs to cancel, each by its id or its delivery key. If a key matches no job or several, none is canceled.
    pub previewed: Option<Vec<String>>,
    /// Only list the jobs.
    #[serde(default)]
    pub dry_run: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Cancellations {
    /// The jobs as they were before the request.
    pub jobs: Vec<jobs::JobSummary>,
    /// The result code for each job, by id.
    pub outcomes: BTreeMap<Uuid, String>,
    /// The full result for each job. Empty in a dry run.
    #[serde(default)]
    pub answers: Vec<OneCancellation>,
    /// More than these match.
    pub more: bool,
    /// How the search was interpreted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub understood: Option<String>,
}

/// The result of canceling one job.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct OneCancellation {
    pub job: Uuid,
    /// Null if there is no such job.
    pub delivery_key: Option<String>,
    pub outcome: String,
    pub sentence: String,
    pub effect: CancelEffect,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum CancelEffect {
    /// The job will not send its file, and no replacement of it is on its way.
    NothingSent,
    /// The file may have been sent or may still be sent, or the job does not exist. The sentence says which.
    Refused,
    /// There is no result; repeat the request for this job.
    TryAgain,
}

impl Operation for CancelJobs {
    type Answer = Done<Cancellations>;
    const ROUTE: Route = Route::post("job.cancel_many", "/cancellations", AccessRole::Operator);

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let (mut about, missing) = match (self.previewed, self.search) {
            (Some(names), _) => named(context, &names).await?,
            (None, Some(search)) => (matching(context, search, self.time_zone).await?, Vec::new()),
            (None, None) => return Err(OperationError::invalid("give the jobs' ids as previewed, or a search")),
        };
        let more =
            if about.more { " More jobs match than one request can handle; repeat it for the rest." } else { "" };
        if self.dry_run {
            let sentence = tally(about.jobs.iter().map(expected).chain(missing.iter().map(|_| "Not found")));
            return Ok(Done::new("DryRun", sentence + more, about));
        }
        for job in &about.jobs {
            about.answers.push(cancel(context, job, &self.reason).await);
        }
        about.answers.extend(missing.into_iter().map(|job| OneCancellation {
            job,
            delivery_key: None,
            outcome: "NotFound".to_owned(),
            sentence: "The tenant has no such job.".to_owned(),
            effect: CancelEffect::Refused,
        }));
        about.outcomes = about.answers.iter().map(|one| (one.job, one.outcome.clone())).collect();
        let sentence = tally(about.answers.iter().map(OneCancellation::in_few_words));
        Ok(Done::new("Answered", sentence + more, about))
    }
}

impl OneCancellation {
    pub fn in_few_words(&self) -> &'static str {
        match (self.outcome.as_str(), self.effect) {
            (_, CancelEffect::TryAgain) => "Result unknown; try again",
            ("TooLate", _) => "Too late",
            ("HistoryUnknown", _) => "Blocked by recovery mode, and unchanged",
            ("NotFound", _) => "Not found",
            (_, CancelEffect::Refused) => "Another job of the delivery may send or have sent the file",
            ("CanceledWhileQueued", _) => "Canceled",
            ("AlreadyCanceled", _) => "Had been canceled already",
            ("StopRequested" | "StopAlreadyRequested", _) => "Only asked to stop",
            _ => "Had ended already",
        }
    }
}

/// Returns the jobs with these names, and the whole ids that name no job of the tenant.
async fn named(context: &Context, names: &[String]) -> Result<(Cancellations, Vec<Uuid>)> {
    let mut seen = BTreeSet::new();
    let names: Vec<_> = names.iter().filter(|name| seen.insert(*name)).collect();
    if names.len() > LARGEST_PAGE.into() {
        return Err(OperationError::invalid("one request cancels at most 500 jobs; send the others in another one"));
    }
    let mut ids = Vec::new();
    for name in names {
        let id = context.job(name).await?.id;
        if !ids.contains(&id) {
            ids.push(id);
        }
    }
    let jobs = jobs::list_by_id(&context.pool, context.tenant, &ids).await?;
    ids.retain(|id| jobs.iter().all(|job| job.job != *id));
    Ok((Cancellations { jobs, outcomes: BTreeMap::new(), answers: Vec::new(), more: false, understood: None }, ids))
}

/// The jobs that match and can still lead to a file.
async fn matching(context: &Context, search: String, time_zone: Option<String>) -> Result<Cancellations> {
    let find = async |statuses: &[Status]| {
        let query = jobs::JobQuery {
            statuses: statuses.to_vec(),
            search: Some(search.clone()),
            time_zone: time_zone.clone(),
            within: context.destinations().map(<[Uuid]>::to_vec),
            limit: LARGEST_PAGE,
            ..jobs::JobQuery::default()
        };
        jobs::list(&context.pool, &[context.tenant], query).await
    };
    let open = find(&[Status::Queued, Status::Running, Status::Delivering]).await?;
    let mut jobs = open.jobs;
    for failed in find(&[Status::Failed]).await?.jobs {
        // A job that failed between the two searches is in both.
        if failed.awaits_standing_order && jobs.iter().all(|job| job.job != failed.job) {
            jobs.push(failed);
        }
    }
    let more = open.next.is_some() || jobs.len() > LARGEST_PAGE.into();
    jobs.truncate(LARGEST_PAGE.into());
    Ok(Cancellations { jobs, outcomes: BTreeMap::new(), answers: Vec::new(), more, understood: open.understood })
}

async fn cancel(context: &Context, job: &jobs::JobSummary, reason: &Words) -> OneCancellation {
    let request = cancel_request(context, Uuid::new_v4(), Some(reason.0.clone()));
    let answer =
        jobs::cancel_one_of_many(&context.pool, JobRef { tenant: context.tenant, id: job.job }, &request).await;
    let unless_another_sends =
        |may_be_sent| if may_be_sent { CancelEffect::Refused } else { CancelEffect::NothingSent };
    let (outcome, sentence, effect) = match answer.map_err(Refusal::from) {
        Ok(answer) => (answer.outcome.to_string(), answer.sentence, unless_another_sends(answer.delivery.may_be_sent)),
        Err(Refusal { kind: RefusalKind::TryAgain | RefusalKind::Unavailable, code, .. }) => {
            (code, "It is not known whether the job was canceled. Cancel it again.".to_owned(), CancelEffect::TryAgain)
        }
        Err(Refusal { code, message, details, .. }) => {
            let may_be_sent = code != "AlreadyEnded" || details.contains_key("may_be_sent");
            (code, command_line::message(&message), unless_another_sends(may_be_sent))
        }
    };
    OneCancellation { job: job.job, delivery_key: Some(job.delivery_key.clone()), outcome, sentence, effect }
}

/// Predicts the result of canceling this job.
fn expected(job: &jobs::JobSummary) -> &'static str {
    match job.status.parse() {
        // A job that has sent nothing yet has no other alert.
        Ok(Status::Queued | Status::Running) if job.alert.is_some() => {
            "Blocked by recovery mode, and would stay unchanged"
        }
        Ok(Status::Queued) if job.set.as_ref().is_some_and(|set| set.delivered > 0) => {
            "Partly delivered, and too late to cancel"
        }
        Ok(Status::Queued) => "Queued, and would be canceled",
        Ok(Status::Running) => "Running, and would only be asked to stop",
        Ok(Status::Delivering) => "Being delivered, and too late to cancel",
        _ if job.awaits_standing_order => "Failed, and would no longer be retried automatically",
        _ => "Ended already",
    }
}

fn tally(each: impl Iterator<Item = &'static str>) -> String {
    let mut counts = BTreeMap::<_, u32>::new();
    each.for_each(|what| *counts.entry(what).or_default() += 1);
    let sentences: Vec<_> =
        counts.into_iter().map(|(what, count)| format!("{what}: {}.", words::counted(count, "job"))).collect();
    if sentences.is_empty() { "No open job matches.".to_owned() } else { sentences.join(" ") }
}
