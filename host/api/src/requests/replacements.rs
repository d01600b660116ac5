//! Requests to deliver again: one job, all jobs that were not sent, or future failures by an automatic retry (a
//! "standing order").

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_operations::text::words;
use waybill_operations::{JobRef, OperationError, destinations, jobs};
use waybill_rules::access::AccessRole;
use waybill_store::{self as store, Timestamp};

use super::fields::{Done, Words};
use crate::operation::{Context, Operation, Result};
use crate::route::Route;

/// Deliver a job's file again, with a replacement job.
///
/// If the first file did arrive, the partner may have it twice. The job's explanation says whether that can be. The
/// replacement sends the stored file, if there is one. Otherwise the file is rebuilt, and may differ from the first.
/// For a set, this replaces the first file that is missing, and the rest follows.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[expect(clippy::struct_excessive_bools, reason = "independent options")]
pub struct ReplaceJob {
    /// The job's delivery key, id or id prefix.
    pub job: String,
    /// The reason, including why a second copy does no harm.
    pub reason: String,
    /// Your confirmation that earlier attempts can no longer upload their file, and why.
    pub cannot_upload: Option<String>,
    /// Where the partner's agreement to an overwrite is recorded.
    pub overwrite_agreement: Option<String>,
    /// The partner has removed the file that was last seen.
    #[serde(default)]
    pub file_removed: bool,
    /// Refuse, with `NeedsDecision`, if the file may have arrived, a newer one has its name, a person has canceled the
    /// delivery, or its `not_after` has passed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub only_if_unsent: bool,
    /// Refuse, with `OutcomeUnknown`, while the outcome of the delivery is unknown.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub only_if_settled: bool,
    /// Rebuild the file from current data, even if the original is stored.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub build_anew: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Replacement {
    /// The original.
    pub job: Uuid,
    pub tenant: Uuid,
    pub asked_for: Uuid,
    pub replacement: Uuid,
    pub delivery_key: String,
    pub open_attempts: Vec<Option<Uuid>>,
    /// What your confirmations apply to.
    pub notes: Vec<String>,
}

impl Operation for ReplaceJob {
    type Answer = Done<Replacement>;
    const ROUTE: Route =
        Route { status: 201, ..Route::post("job.replace", "/jobs/{job}/replacements", AccessRole::Replacer) };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let job = context.job(&self.job).await?;
        Ok(Replacement::done(job, Box::pin(jobs::replace(&context.pool, job, self.terms(context, false))).await?))
    }
}

impl ReplaceJob {
    pub(crate) fn terms(&self, context: &Context, dry_run: bool) -> jobs::ReplaceRequest {
        jobs::ReplaceRequest {
            dry_run,
            by: context.by(),
            reason: self.reason.clone(),
            cannot_upload: self.cannot_upload.clone(),
            overwrite_agreement: self.overwrite_agreement.clone(),
            file_removed: self.file_removed,
            only_if_unsent: self.only_if_unsent,
            only_if_settled: self.only_if_settled,
            build_anew: self.build_anew,
        }
    }
}

impl Replacement {
    pub(crate) fn done(asked_for: JobRef, made: jobs::Replacement) -> Done<Self> {
        let about = Self {
            job: made.original,
            tenant: asked_for.tenant,
            asked_for: asked_for.id,
            replacement: made.id,
            delivery_key: made.delivery_key,
            open_attempts: made.open_attempts.iter().map(|open| open.attempt).collect(),
            notes: made.notes,
        };
        Done::new("Created", made.sentence, about)
    }
}

/// Adopt the file that a job found under its reused name, so that the next delivery replaces it.
///
/// Use it after a restore, or when moving from another tool. It needs `overwrites_last` in the contract, and sends nothing.
/// Jobs that failed on the file can then be replaced.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AdoptFile {
    /// The delivery key or the id of a job that failed as `FinalNameOccupied`.
    pub job: String,
    /// Whose file it is, and why it may be overwritten.
    pub reason: Words,
}

impl Operation for AdoptFile {
    type Answer = Done<jobs::AdoptedFile>;
    const ROUTE: Route = Route::post("job.adopt", "/jobs/{job}/adoptions", AccessRole::Replacer);

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let file = jobs::adopt(&context.pool, context.job(&self.job).await?, &context.by(), &self.reason.0).await?;
        let sentence = format!(
            "The file {} ({} bytes) is adopted: the next delivery overwrites it, unless it has changed by then. Nothing was \
             sent. If this job's delivery is still needed, retry the job.",
            file.name, file.bytes
        );
        Ok(Done::new("Adopted", sentence, file))
    }
}

/// Retry all of a destination's failed jobs that cannot have reached the partner.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ReplaceUnsent {
    /// The destination's name or id.
    pub destination: String,
    /// Only deliveries that were created then or later.
    pub since: Option<Timestamp>,
    pub reason: Words,
    /// Only list them.
    #[serde(default)]
    pub dry_run: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Replacements {
    pub jobs: Vec<jobs::BulkReplacement>,
}

impl Operation for ReplaceUnsent {
    type Answer = Done<Replacements>;
    const ROUTE: Route =
        Route::post("destination.replace_unsent", "/destinations/{destination}/replacements", AccessRole::Replacer);

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let Self { destination, since, reason, dry_run } = self;
        let request = jobs::BulkRequest {
            destination,
            since: since.map(|time| time.0),
            by: context.by(),
            reason: reason.0,
            dry_run,
        };
        let jobs = jobs::replace_unsent(&context.pool, context.tenant, &request).await?;
        let count = words::counted(jobs.iter().filter(|one| one.refused.is_none()).count() as u64, "job");
        let (outcome, done) = if dry_run { ("DryRun", "would be retried") } else { ("Created", "retried") };
        let held = if store::installation_in_recovery_mode(&context.pool).await? {
            " Failed jobs that are blocked by recovery mode are skipped; see `waybill database show`."
        } else {
            ""
        };
        Ok(Done::new(outcome, format!("{count} {done}.{held}"), Replacements { jobs }))
    }
}

/// Show a destination's automatic retry setting.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ShowAutomaticRetry {
    /// The destination's name or id.
    pub destination: String,
}

impl Operation for ShowAutomaticRetry {
    type Answer = Done<ActiveAutomaticRetry>;
    const ROUTE: Route = Route::get("destination.show_standing_order", "/destinations/{destination}/standing-order");

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        active_automatic_retry(context, &self.destination, None).await
    }
}

/// Automatically retry, in your name, future jobs that fail before anything is sent.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SetAutomaticRetry {
    /// The destination's name or id.
    pub destination: String,
    /// The maximum number of retries per delivery; 0 turns automatic retries off.
    #[schemars(range(max = 10))]
    pub times: u8,
    pub reason: Words,
}

impl Operation for SetAutomaticRetry {
    type Answer = Done<ActiveAutomaticRetry>;
    const ROUTE: Route = Route {
        method: "PUT",
        ..Route::post(
            "destination.give_standing_order",
            "/destinations/{destination}/standing-order",
            AccessRole::Replacer,
        )
    };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        if self.times > 10 {
            return Err(OperationError::invalid("times must be from 0 to 10"));
        }
        let order = store::AutomaticRetry { times: self.times.into(), reason: self.reason.0, by: context.by() };
        active_automatic_retry(context, &self.destination, Some(&order)).await
    }
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "OrderInForce")]
pub struct ActiveAutomaticRetry {
    pub id: Option<i64>,
    pub order: Option<store::AutomaticRetry>,
}

async fn active_automatic_retry(
    context: &Context,
    destination: &str,
    new: Option<&store::AutomaticRetry>,
) -> Result<Done<ActiveAutomaticRetry>> {
    let Some((id, order)) = destinations::automatic_retry(&context.pool, context.tenant, destination, new).await?
    else {
        return Ok(Done::new(
            "NoOrder",
            "failed jobs are not retried automatically.",
            ActiveAutomaticRetry { id: None, order: None },
        ));
    };
    let times = words::counted(order.times.unsigned_abs(), "time");
    let sentence = format!(
        "automatic retry (id {id}), turned on by {}, retries an unsent delivery up to {times}; reason: {}",
        order.by, order.reason
    );
    let destination = destinations::existing(&context.pool, context.tenant, destination).await?;
    let (outcome, sentence) = if store::automatic_retry_in_recovery_mode(&context.pool, destination).await? {
        (
            "Held",
            format!(
                "the database was restored or failed over, so automatic retries are paused until you turn them on \
                 again: {sentence}"
            ),
        )
    } else {
        ("InForce", sentence)
    };
    Ok(Done::new(outcome, sentence, ActiveAutomaticRetry { id: Some(id), order: Some(order) }))
}
