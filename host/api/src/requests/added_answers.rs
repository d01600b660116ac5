//! Requests to upload an answer file, or to record an answer by hand.
//!
//! Such an answer can settle an outcome, so these requests need the same role and database role as settling does.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use waybill_operations::answers::{AddedAnswer, AnswerAddition, StatedAnswer};
use waybill_operations::jobs::with_own_file;
use waybill_operations::{OperationError, destinations};
use waybill_rules::access::AccessRole;
use waybill_rules::answers::AnswerResult;
use waybill_rules::job::status::Role;

use super::fields::{Done, Words};
use super::rows::MOST_BODY_BYTES;
use crate::operation::{Context, Operation, Result};
use crate::route::Route;

/// Upload an answer that arrived another way, or a corrected copy, as the request body. This is final.
///
/// The file is processed like a fetched answer, so it must be signed if `signed_by` is set. Use a new idempotency key
/// for each file, because the contents of repeated requests are not compared.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct HandInAnswer {
    /// The destination's name or id.
    pub destination: String,
    /// The name that the partner gave it.
    pub file_name: Option<String>,
    /// The id of an unreadable answer to replace. Its name is reused.
    pub answer: Option<String>,
    pub reason: Words,
}

impl Operation for HandInAnswer {
    type Answer = Done<AddedAnswer>;
    const ROUTE: Route = Route {
        login: Role::Corrector,
        takes_file: true,
        status: 202,
        ..Route::post("answer.hand_in", "/destinations/{destination}/answers", AccessRole::Reconciler)
    };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let destination = destinations::existing(&context.pool, context.tenant, &self.destination).await?;
        let content = context.file.lock().await.take().ok_or_else(|| OperationError::invalid("the file is missing"))?;
        let addition = addition(context, &self.reason, self.answer.as_deref());
        let added = addition.hand_in(destination, self.file_name.as_deref(), content).await?;
        let next = format!(
            "The answer takes effect once a host has read it. Check with `waybill answer show {}`.",
            added.answer
        );
        Ok(done(added, &next))
    }
}

/// Record the partner's answer to a job by hand. This is final.
///
/// It has the same effect as a fetched answer, and is attributed to you. Nothing is sent again.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RecordAnswer {
    /// The job's delivery key, id or id prefix.
    pub job: String,
    /// The result of the file. Without it, the rows that are not named stay as they are.
    pub result: Option<AnswerResult>,
    /// The keys of refused rows, one after another, each with one value for each column of the `row_key`.
    #[serde(default)]
    pub refused: Vec<String>,
    /// Such keys as the text of a file with one key a line, or of a CSV file whose first line names the key's columns.
    pub key_file: Option<String>,
    /// Why the partner refused the file or rows. This is treated as file content, and is left out of the audit log.
    pub their_reason: Option<String>,
    /// The id of an unreadable answer to replace.
    pub answer: Option<String>,
    pub reason: Words,
}

impl Operation for RecordAnswer {
    type Answer = Done<AddedAnswer>;
    const ROUTE: Route = Route {
        login: Role::Corrector,
        most_body_bytes: MOST_BODY_BYTES,
        ..Route::post("answer.record", "/jobs/{job}/answers", AccessRole::Reconciler)
    };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let stated = StatedAnswer {
            result: self.result,
            refused: &self.refused,
            key_file: self.key_file.as_deref(),
            their_reason: self.their_reason.as_deref(),
        };
        let addition = addition(context, &self.reason, self.answer.as_deref());
        let (added, stands) =
            Box::pin(addition.record(with_own_file(&context.pool, context.job(&self.job).await?).await?, stated))
                .await?;
        Ok(done(added, &stands))
    }
}

fn addition<'a>(context: &'a Context, reason: &'a Words, stands_for: Option<&'a str>) -> AnswerAddition<'a> {
    AnswerAddition {
        pool: &context.pool,
        uploads: &context.uploads,
        by: &context.caller.name,
        reason: &reason.0,
        stands_for,
    }
}

fn done(added: AddedAnswer, more: &str) -> Done<AddedAnswer> {
    if added.is_new {
        Done::new("Added", format!("The answer is recorded. {more}"), added)
    } else {
        Done::new("AlreadyAdded", format!("The same answer was already recorded. {more}"), added)
    }
}
