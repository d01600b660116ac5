//! Requests about the partners' answers: what they say about a job, and a person's decisions about those that match
//! none.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_operations::answers::{self, AnswerDetails, AnswersOfJob, TieRequest};
use waybill_operations::jobs::with_own_file;
use waybill_operations::text::words::counted;
use waybill_operations::{OperationError, destinations};
use waybill_rules::access::AccessRole;
use waybill_rules::ids::{DestinationId, TenantId};
use waybill_rules::job::status::Role;
use waybill_store::answers::notices::AnswerNotice;
use waybill_store::answers::read::{self, FetchedAnswer};

use super::fields::{Done, Limit, Page, Words};
use super::kept_files::{DownloadKeptFile, PreviewKeptFile};
use crate::operation::{Context, Operation, Result};
use crate::route::Route;

/// A route that reads answers. The read-only database role cannot read their parts, because that table also has
/// content.
const fn reading(name: &'static str, path: &'static str) -> Route {
    Route { login: Role::Api, ..Route::get(name, path) }
}

pub(super) fn cursor<T: std::str::FromStr>(typed: Option<String>) -> Result<Option<T>> {
    let wrong = |_| OperationError::invalid("the cursor must be the `next` of an earlier page");
    typed.map(|typed| typed.parse().map_err(wrong)).transpose()
}

/// List the partner's answers to a job or its set, with the overall result.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListAnswersOfJob {
    /// The job's delivery key, id or id prefix.
    pub job: String,
}

impl Operation for ListAnswersOfJob {
    type Answer = AnswersOfJob;
    const ROUTE: Route = reading("job.answers", "/jobs/{job}/answers");

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        answers::of_job(&context.pool, with_own_file(&context.pool, context.job(&self.job).await?).await?).await
    }
}

/// List the files that were fetched from partners as answers, newest first.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListAnswers {
    /// The destination's name or id. By default all.
    pub destination: Option<String>,
    /// Only those that have notices or cannot be read or matched, and that nobody has dismissed.
    #[serde(default)]
    pub needs_person: bool,
    #[serde(default)]
    pub limit: Limit,
    /// The `next` value of the previous page.
    pub cursor: Option<String>,
}

impl Operation for ListAnswers {
    type Answer = Page<FetchedAnswer>;
    const ROUTE: Route = reading("answer.list", "/answers").across_tenants();

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let destination = match &self.destination {
            Some(typed) => Some(destinations::existing(&context.pool, context.tenant, typed).await?),
            None => None,
        };
        let filter = read::Filter { destination, needs_person: self.needs_person, before: cursor(self.cursor)? };
        let found = read::list(&context.pool, &context.tenants, filter, self.limit.0 + 1).await?;
        Ok(Page::of(found, &self.limit, |last| last.answer.to_string()))
    }
}

/// Show an answer's checksum, reader and signer, and how each part was matched to a job.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ShowAnswer {
    /// The answer's id or id prefix.
    pub answer: String,
}

impl Operation for ShowAnswer {
    type Answer = AnswerDetails;
    const ROUTE: Route = reading("answer.show", "/answers/{answer}");

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        answers::show(&context.pool, context.tenant, &self.answer).await
    }
}

/// List the notices in an answer, with their keys and reasons.
///
/// A notice refuses nothing, but asks a person to look at a file or a row. Each request is recorded in the audit log.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListNotices {
    /// The answer's id or id prefix.
    pub answer: String,
    /// Only those of the part with this number.
    pub part: Option<u32>,
    /// Also list the records that match no job, and what a changed reader has read differently.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub all: bool,
    #[serde(default)]
    pub limit: Limit,
    /// The `next` value of the previous page.
    pub cursor: Option<String>,
}

impl Operation for ListNotices {
    type Answer = Page<AnswerNotice>;
    const ROUTE: Route = Route { name: "answer.notices", path: "/answers/{answer}/notices", ..PreviewKeptFile::ROUTE };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let skip = cursor::<u32>(self.cursor)?.unwrap_or_default();
        let found =
            answers::notices(&context.pool, context.tenant, &self.answer, self.part, self.all, skip, self.limit.0 + 1)
                .await?;
        Ok(Page::of(found, &self.limit, |_| skip.saturating_add(self.limit.0.into()).to_string()))
    }
}

/// Download an answer, byte for byte as it was fetched.
///
/// Each request is recorded in the audit log. The header `Repr-Digest` has the SHA-256. 409 says why there is no file.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DownloadAnswer {
    /// The answer's id or id prefix.
    pub answer: String,
    /// Return the reader's text version instead.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub text: bool,
}

impl Operation for DownloadAnswer {
    type Answer = ();
    const ROUTE: Route =
        Route { name: "answer.download", path: "/answers/{answer}/download", ..DownloadKeptFile::ROUTE };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let download =
            Box::pin(answers::download(&context.pool, &context.uploads, context.tenant, &self.answer, self.text))
                .await?;
        *context.download.lock().await = Some(download);
        Ok(())
    }
}

/// Match an answer, or one of its parts, to a job. This is final.
///
/// This has the same effect as an automatic match, so it can settle an unknown outcome.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TieAnswer {
    /// The answer's id or id prefix.
    pub answer: String,
    /// The job's delivery key, id or id prefix.
    pub job: String,
    /// The number of the part. Optional if only one is not matched.
    pub part: Option<u32>,
    pub reason: Words,
    /// Only say what the match would do.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct DecidedAnswer {
    pub answer: Uuid,
}

impl Operation for TieAnswer {
    type Answer = Done<DecidedAnswer>;
    const ROUTE: Route = Route::post("answer.tie", "/answers/{answer}/ties", AccessRole::Reconciler);

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let job = with_own_file(&context.pool, context.job(&self.job).await?).await?;
        let request = TieRequest {
            answer: &self.answer,
            part: self.part,
            job,
            by: &context.caller.name,
            reason: &self.reason.0,
            dry_run: self.dry_run,
        };
        let (answer, sentence) = answers::tie(&context.pool, request).await?;
        Ok(Done::new(if self.dry_run { "DryRun" } else { "Tied" }, sentence, DecidedAnswer { answer }))
    }
}

/// Dismiss an answer that has notices, is unreadable or matches no job.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DismissAnswer {
    /// The answer's id or id prefix.
    pub answer: String,
    /// Also dismiss all earlier answers of its destination.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub and_earlier: bool,
    pub reason: Words,
}

impl Operation for DismissAnswer {
    type Answer = Done<DecidedAnswer>;
    const ROUTE: Route = Route::post("answer.dismiss", "/answers/{answer}/dismissals", AccessRole::Operator);

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let (answer, dismissed) = answers::dismiss(
            &context.pool,
            context.tenant,
            &self.answer,
            self.and_earlier,
            &context.caller.name,
            &self.reason.0,
        )
        .await?;
        let (outcome, sentence) = match dismissed {
            0 => ("NothingToDismiss", "The answer does not need attention.".to_owned()),
            _ if self.and_earlier => (
                "Dismissed",
                format!("Dismissed {}. Unmatched parts do not affect any job.", counted(dismissed, "answer")),
            ),
            _ => {
                ("Dismissed", "The answer no longer needs attention. Unmatched parts do not affect any job.".to_owned())
            }
        };
        Ok(Done::new(outcome, sentence, DecidedAnswer { answer }))
    }
}

/// Fetch a destination's answers now, and retry any that were unreadable.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FetchAnswers {
    /// The destination's name or id.
    pub destination: String,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct RequestedFetch {
    pub destination: Uuid,
}

impl Operation for FetchAnswers {
    type Answer = Done<RequestedFetch>;
    const ROUTE: Route = Route {
        status: 202,
        ..Route::post("answer.fetch", "/destinations/{destination}/answer-fetches", AccessRole::Operator)
    };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let destination = destinations::existing(&context.pool, context.tenant, &self.destination).await?;
        answers::fetch_now(&context.pool, TenantId(context.tenant), DestinationId(destination)).await?;
        let sentence = "A host will now fetch the destination's answers, and retry any that were unreadable.";
        Ok(Done::new("Due", sentence, RequestedFetch { destination }))
    }
}
