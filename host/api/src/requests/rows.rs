//! Requests about the ledger: finding a row, skipping rows, sending rows again ("release"), and confirming the ledger.

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use futures::future::BoxFuture;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use uuid::Uuid;
use waybill_operations::rows::{
    self, FoundRow, MOST_KEY_BYTES, ReleaseRequest, ReleasedRows, RowSearch, SkipRequest, SkippedRows,
};
use waybill_operations::text::words::grouped;
use waybill_operations::{Message, OperationError, destinations, jobs, partners};
use waybill_rules::access::AccessRole;
use waybill_rules::ids::{DestinationId, TenantId};
use waybill_rules::job::status::Role;
use waybill_store::audit::{self, NewEntry};

use super::fields::{Done, Words};
use crate::operation::{Context, Operation, Result};
use crate::route::Route;

/// A file of keys grows when it is written as JSON or as a form.
pub(crate) const MOST_BODY_BYTES: usize = 2 * MOST_KEY_BYTES;
/// A worker must have answered before the host that relays the request gives up.
const ON_HOST_WITHIN: Duration = Duration::from_secs(100);
const AT_DATABASE_WITHIN: Duration = Duration::from_mins(30);

pub(super) const fn time_for_query(context: &Context) -> Duration {
    if context.registry.is_some() { ON_HOST_WITHIN } else { AT_DATABASE_WITHIN }
}

/// The destination as this worker serves it, or else as the partners directory has it.
pub(super) async fn with_queries(context: &Context, typed: &str) -> Result<waybill_plugin::Destination> {
    if let Some(served) = context.served(typed) {
        return Ok(waybill_plugin::Destination::clone(&served.destination));
    }
    let bundles = context.bundles().await?;
    Ok(waybill_plugin::Destination::clone(
        partners::find(&context.pool, &bundles, Some(&[context.tenant]), typed).await?.1,
    ))
}

/// Find a row, and tell its story: its files, the partner's answers, people's decisions and the next step.
///
/// If the rows that it finds have never been in a file, the answer is 404, with those rows under `about.unsent_rows`.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FindRow {
    /// One value for each column of the `row_key`, as the query returns it, or a value of a column in `find_by`. Each can
    /// also be written as `column=value`.
    #[serde(default)]
    pub key: Vec<String>,
    /// The row's id in the ledger, in place of a key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<Uuid>,
    /// The destination's name or id. By default all of the tenant.
    pub destination: Option<String>,
    /// The query's name. By default all.
    pub query: Option<String>,
    /// Leave out the reasons of a partner who has refused the row, and its amount. Otherwise a caller with the role
    /// downloader gets them, and the audit log records who has read a reason.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub without_reasons: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct FoundRows {
    /// The rows that were in a file, or that a person has skipped. Both lists together have at most 25.
    pub rows: Vec<FoundRow>,
    /// The rows that have never been in a file.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unsent_rows: Vec<FoundRow>,
    /// How many more rows match. `row.list` has them all.
    #[serde(default)]
    pub further_rows: u64,
}

impl Operation for FindRow {
    type Answer = Done<FoundRows>;
    // The read-only database role cannot read the secret from which the digests of keys are made.
    const ROUTE: Route = Route { login: Role::Api, confidential: true, ..Route::get("row.find", "/rows") };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        if self.key.is_empty() && self.id.is_none() {
            return Err(OperationError::invalid("name the row by its key or its id"));
        }
        let destination = match &self.destination {
            Some(typed) => Some(destinations::existing(&context.pool, context.tenant, typed).await?),
            None => None,
        };
        let search = RowSearch {
            tenant: context.tenant,
            destination,
            query: self.query.as_deref(),
            words: &self.key,
            id: self.id,
        };
        let (mut found, further_rows) = Box::pin(rows::find(&context.pool, &search)).await?;
        if self.without_reasons || !context.has_role(AccessRole::Downloader) {
            found.iter_mut().for_each(FoundRow::remove_content);
        }
        for job in found.iter().flat_map(FoundRow::jobs_with_content).collect::<HashSet<_>>() {
            record_reading(context, Self::ROUTE.name, job).await?;
        }
        let mut sentences: Vec<_> = found.iter().map(|row| row.sentence.as_str()).collect();
        let more = format!("These are {} of {} rows.", found.len(), grouped(found.len() as u64 + further_rows));
        sentences.extend((further_rows > 0).then_some(more.as_str()));
        let sentence = sentences.join(" ");
        let (unsent_rows, rows): (Vec<_>, Vec<_>) = found.into_iter().partition(|row| row.history.is_empty());
        // Programs take a success to mean that the ledger has the row in a file or a skip.
        if rows.is_empty() {
            let advice =
                unsent_rows.first().and_then(|row| row.next_step.as_ref()).map(|step| format!(" {}", step.advice));
            let refusal = OperationError::not_found("NoSuchRow", Message::new(sentence + &advice.unwrap_or_default()));
            return Err(refusal.with("unsent_rows", serde_json::to_value(unsent_rows)?));
        }
        Ok(Done::new("Found", sentence, FoundRows { rows, unsent_rows, further_rows }))
    }
}

/// A partner's reason is content, so the audit log records for its job or destination who has seen it.
pub(super) async fn record_reading(context: &Context, action: &'static str, target: Uuid) -> Result<()> {
    let entry = NewEntry {
        tenant: Some(context.tenant),
        actor: context.by(),
        action,
        target: target.to_string(),
        reason: None,
        origin: context.caller.origin.clone(),
        request_id: context.caller.request_id.clone(),
    };
    audit::record(&context.pool, &entry, Some("Found")).await?;
    Ok(())
}

/// Record the rows that a query returns now as sent, without sending them.
///
/// It records all of them or none, and may take 100 seconds.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SkipRows {
    /// The destination's name or id.
    pub destination: String,
    /// The query's name. Optional if only one has a `row_key`.
    pub query: Option<String>,
    /// Parameters of the query. They override those of the next scheduled run.
    #[serde(default)]
    pub scope: BTreeMap<String, String>,
    /// Record only these rows. It is the text of a file with one key a line, or of a CSV file whose first line names the key's
    /// columns. It can have 200,000 keys and 8 MiB.
    pub key_file: Option<String>,
    /// What a worker gets in place of `key_file`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(skip)]
    pub key_digests: Option<rows::NamedKeys>,
    /// Confirms that every row the query returns was already sent. While jobs wait for the ledger to be confirmed, this
    /// or `key_file` is required.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub all: bool,
    /// Confirm that keys which neither the query nor the ledger has are right. Without it, jobs wait after such a skip,
    /// and a list of only such keys is refused.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub anyway: bool,
    pub reason: Words,
    /// Only count the rows.
    #[serde(default)]
    pub dry_run: bool,
}

impl Operation for SkipRows {
    type Answer = Done<SkippedRows>;
    const ROUTE: Route = Route {
        login: Role::Worker,
        at_worker: true,
        most_body_bytes: MOST_BODY_BYTES,
        ..Route::post("row.skip", "/destinations/{destination}/row-skips", AccessRole::Operator)
    };

    async fn for_worker(self, context: &Context) -> Result<Self> {
        let destination = destinations::existing(&context.pool, context.tenant, &self.destination).await?;
        let record = rows::active_ledger(
            &context.pool,
            TenantId(context.tenant),
            DestinationId(destination),
            self.query.as_deref(),
        )
        .await?;
        let key_digests = match &self.key_file {
            Some(text) => Some(rows::digests_in_file(&context.pool, &record, text).await?),
            None => None,
        };
        Ok(Self { query: Some(record.query), key_file: None, key_digests, ..self })
    }

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let request = SkipRequest {
            query: self.query,
            scope: self.scope,
            only: self.key_digests,
            decision: (!self.dry_run).then(|| (context.by(), self.reason.0)),
            within: time_for_query(context),
            all: self.all,
            anyway: self.anyway,
        };
        let skipped = rows::skip(&context.pool, &with_queries(context, &self.destination).await?, request).await?;
        Ok(Done::new(if self.dry_run { "DryRun" } else { "Skipped" }, skipped.in_words(), skipped))
    }
}

/// Completes a worker's answer to a skip, on the host that has the person's file.
pub(crate) fn finish_skip(context: &Context, input: Value, answer: Value) -> BoxFuture<'_, Result<Value>> {
    Box::pin(async move {
        let mut done: Done<SkippedRows> = serde_json::from_value(answer)?;
        let skipped = &mut done.about;
        if let Some(file) = input.get("key_file").and_then(Value::as_str) {
            let record = rows::active_ledger(
                &context.pool,
                TenantId(context.tenant),
                DestinationId(skipped.destination),
                Some(&skipped.query),
            )
            .await?;
            skipped.name_keys(&context.pool, &record, file).await?;
        }
        done.sentence =
            skipped.in_words() + if skipped.dry_run { "" } else { rows::await_journal(&context.pool).await? };
        Ok(serde_json::to_value(done)?)
    })
}

/// Mark sent rows to be sent again.
///
/// They go into the next file if the query still returns them. Select them by key or by job.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[expect(clippy::struct_excessive_bools, reason = "independent options")]
pub struct ReleaseRows {
    /// The destination's name or id.
    pub destination: String,
    /// The query's name. Optional if only one has a `row_key`, or with `job`.
    pub query: Option<String>,
    /// One key after another, each with one value for each column of the `row_key`.
    #[serde(default)]
    pub keys: Vec<String>,
    /// The text of a file with one key a line, or of a CSV file whose first line names the key's columns. It can have 200,000
    /// keys and 8 MiB.
    pub key_file: Option<String>,
    /// Send all rows of this job's file again: its delivery key, id or id prefix.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub job: Option<String>,
    /// With `job`: send only the rows that the partner refused, in that file or in all files of its set.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub refused: bool,
    /// A verb names each file of a set by itself.
    #[serde(skip)]
    pub only_own_file: bool,
    /// A verb can limit it to the rows with these ids.
    #[serde(skip)]
    pub selected: Option<Vec<Uuid>>,
    /// Send all rows of a partly refused file again, because the partner confirms that they processed none.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub anyway: bool,
    pub reason: Words,
    /// Only count the rows.
    #[serde(default)]
    pub dry_run: bool,
}

impl Operation for ReleaseRows {
    type Answer = Done<ReleasedRows>;
    const ROUTE: Route = Route {
        confidential: true,
        most_body_bytes: MOST_BODY_BYTES,
        ..Route::post("row.release", "/destinations/{destination}/row-releases", AccessRole::Replacer)
    };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let destination = destinations::existing(&context.pool, context.tenant, &self.destination).await?;
        let job = match &self.job {
            Some(typed) => Some(jobs::find(&context.pool, context.job(typed).await?).await?),
            None => None,
        };
        if let Some(job) = job.as_ref().filter(|job| job.destination != destination) {
            return Err(OperationError::invalid(format!("the job {} goes to another destination", job.id)));
        }
        let request = ReleaseRequest {
            tenant: context.tenant,
            destination,
            query: self.query.as_deref(),
            keys: &self.keys,
            key_file: self.key_file.as_deref(),
            job: job.map(|job| job.id),
            only_refused: self.refused,
            only_own_file: self.only_own_file,
            selected: self.selected.as_deref(),
            anyway: self.anyway,
            decision: (!self.dry_run).then(|| (context.by(), self.reason.0)),
        };
        let released = rows::release(&context.pool, request).await?;
        Ok(Done::new(if self.dry_run { "DryRun" } else { "Released" }, released.in_words(), released))
    }
}

/// Confirm that a destination's ledger contains every sent row, or say whether it still applies.
///
/// Jobs wait for this after a restore, and when a destination that has sent files gets a new `row_key`. They wait for
/// an `answer` when the receiver, the source or the key's type has changed. A request without one is refused, and the
/// error contains the question.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ConfirmRows {
    /// The destination's name or id.
    pub destination: String,
    pub reason: Words,
    /// `yes` always means that previously sent rows still count as sent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub answer: Option<YesOrNo>,
    /// Confirm even though the ledger lacks the rows of a delivery that is known to have arrived.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub anyway: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum YesOrNo {
    Yes,
    No,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct ConfirmedRows {
    pub destination: Uuid,
}

impl Operation for ConfirmRows {
    type Answer = Done<ConfirmedRows>;
    const ROUTE: Route =
        Route::post("row.confirm", "/destinations/{destination}/row-confirmations", AccessRole::Operator);

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let destination = destinations::existing(&context.pool, context.tenant, &self.destination).await?;
        let request = rows::ConfirmRequest {
            is_yes: self.answer.map(|answer| answer == YesOrNo::Yes),
            anyway: self.anyway,
            by: context.by(),
            reason: self.reason.0,
        };
        let (outcome, sentence) =
            match rows::confirm(&context.pool, TenantId(context.tenant), DestinationId(destination), &request).await? {
                Some(sentence) => ("Confirmed", sentence),
                None => (
                    "NotWaiting",
                    "No job was waiting for the ledger to be confirmed, so nothing was recorded.".to_owned(),
                ),
            };
        Ok(Done::new(outcome, sentence, ConfirmedRows { destination }))
    }
}
