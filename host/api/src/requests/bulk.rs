//! Canceling all jobs that a search finds.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_operations::{JobRef, jobs, words};
use waybill_rules::access::AccessRole;
use waybill_rules::job::status::Status;
use waybill_store::{self as store};

use super::fields::{Done, Words};
use crate::operation::{Context, Operation, Result};
use crate::route::Route;

/// Cancel the open jobs that a search finds, at most 500, newest first.
///
/// Each gets its own answer: a running job is only asked to stop, and for one that is delivering it is too late.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CancelJobs {
    /// As for listing jobs. An empty one finds all.
    pub search: String,
    pub time_zone: Option<String>,
    pub reason: Words,
    /// The jobs of a dry run, so that the answer can say what has changed since.
    pub previewed: Option<Vec<Uuid>>,
    /// Only show what it would meet.
    #[serde(default)]
    pub dry_run: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Cancellations {
    /// As they were found.
    pub jobs: Vec<jobs::JobSummary>,
    /// The code of each one's answer, by its id.
    pub outcomes: BTreeMap<Uuid, String>,
    /// More than these match.
    pub more: bool,
}

impl Operation for CancelJobs {
    type Answer = Done<Cancellations>;
    const ROUTE: Route = Route::post("job.cancel_many", "/cancellations", AccessRole::Operator);

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let statuses = vec![Status::Queued, Status::Running, Status::Delivering];
        let query = jobs::JobQuery {
            statuses,
            search: Some(self.search),
            time_zone: self.time_zone,
            limit: store::LARGEST_PAGE,
            ..jobs::JobQuery::default()
        };
        let found = jobs::list(&context.pool, context.tenant, query).await?;
        let mut about = Cancellations { jobs: found.jobs, outcomes: BTreeMap::new(), more: found.next.is_some() };
        let more = if about.more { " More match than one request takes; repeat it for those." } else { "" };
        if self.dry_run {
            let sentence = tally(about.jobs.iter().map(|job| match job.status.parse() {
                Ok(Status::Queued) => "Queued, and would be canceled",
                Ok(Status::Running) => "Running, and would only be asked to stop",
                _ => "Delivering, so that it is too late",
            }));
            return Ok(Done::new("DryRun", sentence + more, about));
        }
        for job in &about.jobs {
            let request =
                jobs::CancelRequest { id: Uuid::new_v4(), by: context.by(), reason: Some(self.reason.0.clone()) };
            let answer = jobs::cancel(&context.pool, JobRef { tenant: context.tenant, id: job.job }, request).await;
            about.outcomes.insert(
                job.job,
                answer.map_or_else(
                    |error| waybill_operations::Refusal::from(error).code,
                    |answer| answer.outcome.to_string(),
                ),
            );
        }
        let mut sentence = tally(about.outcomes.values().map(|code| match code.as_str() {
            "CanceledWhileQueued" | "AlreadyCanceled" => "Canceled",
            "StopRequested" | "StopAlreadyRequested" => "Only asked to stop",
            "TooLate" => "Too late",
            "AlreadyEnded" => "Had ended already",
            "HistoryUnknown" => "Held back after a restore, and unchanged",
            _ => "Without a result, so try again",
        }));
        if let Some(previewed) = self.previewed {
            let new =
                about.outcomes.keys().filter(|job| !previewed.contains(job)).map(|_| "Among them, not in the preview");
            let gone = previewed
                .iter()
                .filter(|job| !about.outcomes.contains_key(job))
                .map(|_| "In the preview, but no longer found, and possibly delivered");
            let changes: Vec<_> = new.chain(gone).collect();
            if !changes.is_empty() {
                sentence = format!("{sentence} {}", tally(changes.into_iter()));
            }
        }
        Ok(Done::new("Answered", sentence + more, about))
    }
}

fn tally(each: impl Iterator<Item = &'static str>) -> String {
    let mut counts = BTreeMap::<_, u32>::new();
    each.for_each(|what| *counts.entry(what).or_default() += 1);
    let sentences: Vec<_> =
        counts.into_iter().map(|(what, count)| format!("{what}: {}.", words::counted(count, "job"))).collect();
    if sentences.is_empty() { "No open job matches.".to_owned() } else { sentences.join(" ") }
}
