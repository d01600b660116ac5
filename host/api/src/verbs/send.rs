//! The two verbs that send: retry and resend.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;
use uuid::Uuid;
use waybill_operations::explain::{DeliveryState, Reach, Record};
use waybill_operations::rows::{self, Selection};
use waybill_operations::{Action, JobRef, Message, OperationError, jobs, words};
use waybill_rules::access::AccessRole;
use waybill_rules::job::status::Status;
use waybill_rules::verbs::{self, Delivery, Effect, Obstacle, Plan, Rows, Step};

use super::execution::{self, Execution, Fields, Performed, answer, take};
use crate::operation::{Context, Operation, Result};
use crate::requests::fields::{Done, Words};
use crate::requests::replacements::ReplaceJob;
use crate::requests::resends::ResendJob;
use crate::requests::rows::{MOST_BODY_BYTES, ReleaseRows};
use crate::route::Route;

/// Retry the refused or undelivered parts of a file, set or run.
///
/// A failed file gets a new job, refused rows go into the next file, and a file that was not approved is built again.
/// This never sends an accepted or written-off row, or a file whose outcome is unknown. One request handles up to 500
/// pieces.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[expect(clippy::struct_excessive_bools, reason = "independent options")]
pub struct Retry {
    /// The job's delivery key, id or id prefix.
    pub job: String,
    /// Required unless this is a dry run.
    pub reason: Option<Words>,
    /// Only the rows with these keys: one key after another, each with one value for each column of the `row_key`. An
    /// empty list is refused unless another field selects rows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keys: Option<Vec<String>>,
    /// The same as the text of a file with one key a line, or of a CSV file whose first line names the key's columns.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_file: Option<String>,
    /// Only the rows with these ids. A selection has at most 10,000 rows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub row_ids: Option<Vec<Uuid>>,
    /// Your confirmation that earlier attempts can no longer upload their file, and why.
    pub cannot_upload: Option<String>,
    /// Where the partner's agreement to an overwrite is recorded.
    pub overwrite_agreement: Option<String>,
    /// The partner has removed the file that was last seen.
    #[serde(default)]
    pub file_removed: bool,
    /// Refuse if the file may have arrived, a newer one has its name, or the delivery was canceled or is too late.
    #[serde(default)]
    pub only_if_unsent: bool,
    /// Rebuild the file from current data, even if the original is stored.
    #[serde(default)]
    pub build_anew: bool,
    /// Only return the plan.
    #[serde(default)]
    pub dry_run: bool,
    /// The `plan_code` of a dry run. If the plan has changed since, the request is refused with `PlanChanged`.
    pub confirm: Option<String>,
}

impl Operation for Retry {
    type Answer = Done<Performed>;
    const ROUTE: Route = Route {
        most_body_bytes: MOST_BODY_BYTES,
        ..Route::post("action.retry", "/jobs/{job}/actions/retry", AccessRole::Replacer)
    };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let record = execution::delivery(context, &self.job).await?;
        let selection = Selection::read(
            &context.pool,
            &record.job,
            self.keys.as_deref(),
            self.key_file.as_deref(),
            self.row_ids.as_deref(),
        )
        .await?;
        let selected = selection.as_ref().map(Selection::ids);
        let facts = Box::pin(record.facts_of_rows(&context.pool, Reach::TroubledPieces, selected.as_deref())).await?;
        let plan = if selection.is_some() { verbs::retry_rows(&facts) } else { verbs::retry(&facts, self.build_anew) };
        // That refusal names the earlier retry which is under way.
        let is_being_retried = record.job.replaces.is_some() || record.delivery().job != record.job.id;
        if plan == Err(Obstacle::UnderWay) && is_being_retried && !facts.is_run {
            self.replacement(record.job.id, true)?.replace(context, true).await?;
        }
        let mut plan = execution::planned(context, &record, plan).await?;
        if let Some(selection) = &selection {
            let limits = "Single rows can be retried only while the partner's refusal of them awaits a decision.";
            selection.require_covered(&context.pool, &plan, (&record.job).into(), limits).await?;
        }
        rows::count_refusals_in(&context.pool, &mut plan).await?;
        if self.has_statements() && !plan.steps.iter().any(|step| step.effect.creates_job()) {
            return Err(OperationError::invalid(
                "refused rows are sent with the next file, so this creates no job; give only a reason",
            ));
        }
        Box::pin(self.carry_out(context, &record, plan, true)).await
    }
}

impl Retry {
    const fn has_statements(&self) -> bool {
        self.cannot_upload.is_some()
            || self.overwrite_agreement.is_some()
            || self.file_removed
            || self.only_if_unsent
            || self.build_anew
    }

    async fn carry_out(
        &self,
        context: &Context,
        record: &Record,
        plan: Plan,
        only_if_settled: bool,
    ) -> Result<Done<Performed>> {
        let mut execution = Execution::begin(plan, self.confirm.as_deref(), self.dry_run)?;
        for step in execution.steps().iter().filter(|_| !self.dry_run && !execution.has_one_step()) {
            self.take(context, record, step, only_if_settled, true)
                .await
                .map_err(|error| execution.interrupted(step, error))?;
        }
        for step in execution.steps() {
            let sentence =
                execution.note(&step, self.take(context, record, &step, only_if_settled, self.dry_run).await)?;
            let notes = ["notes", "left_out"]
                .into_iter()
                .filter_map(|name| execution.about.more.get(name)?.as_array())
                .flatten();
            for note in notes.filter_map(|note| note.as_str()) {
                if !execution.lines.iter().any(|line| line == note) {
                    execution.lines.push(note.to_owned());
                }
            }
            if execution.has_one_step() && step.effect.creates_job() && !self.dry_run {
                execution.lines.push(words::sentence(&sentence));
            }
        }
        execution.lines.extend(record.note_on_refused_serial());
        execution.advise_run(record);
        Ok(execution.finish())
    }

    async fn take(
        &self,
        context: &Context,
        record: &Record,
        step: &Step,
        only_if_settled: bool,
        dry_run: bool,
    ) -> Result<Done<Fields>> {
        let reason = execution::reason(self.reason.as_ref(), self.dry_run)?;
        match (step.effect, dry_run) {
            (Effect::BuildForApproval, _) => {
                // In the released form of this answer, `job` is the new job, and not the original.
                let tried = self.replacement(step.subject, only_if_settled)?.replace(context, true).await?.about;
                if dry_run {
                    return answer("DryRun", "", json!({ "delivery_key": tried.delivery_key, "notes": tried.notes }));
                }
                let made = take(context, self.replacement(step.subject, only_if_settled)?).await?.about;
                let sentence = format!("The new job has the same delivery key, {}.", tried.delivery_key);
                answer(
                    "Created",
                    &sentence,
                    json!({ "job": made.get("replacement"), "delivery_key": tried.delivery_key, "notes": tried.notes }),
                )
            }
            (Effect::SendRowsOfRefusedFile | Effect::SendRefusedRows | Effect::SendRowsAgain, _) => {
                let request = ReleaseRows {
                    refused: step.effect == Effect::SendRefusedRows,
                    only_own_file: step.effect != Effect::SendRowsAgain || !record.is_in_set(),
                    selected: Some(step.rows.ids.clone()).filter(|ids| !ids.is_empty()),
                    ..release_of(record, step.subject, reason, dry_run)
                };
                take(context, request).await
            }
            (_, true) => {
                let tried = self.replacement(step.subject, only_if_settled)?.replace(context, true).await?.about;
                answer("DryRun", "", json!({ "job": tried.job, "notes": tried.notes }))
            }
            (_, false) => take(context, self.replacement(step.subject, only_if_settled)?).await,
        }
    }

    fn replacement(&self, job: Uuid, only_if_settled: bool) -> Result<ReplaceJob> {
        let Self { cannot_upload, overwrite_agreement, file_removed, only_if_unsent, build_anew, .. } = self.clone();
        let (job, reason) = (job.to_string(), execution::reason(self.reason.as_ref(), self.dry_run)?.0);
        Ok(ReplaceJob {
            job,
            reason,
            cannot_upload,
            overwrite_agreement,
            file_removed,
            only_if_unsent,
            only_if_settled,
            build_anew,
        })
    }
}

/// The request that marks all rows of a job's file or set to be sent again.
fn release_of(record: &Record, job: Uuid, reason: Words, dry_run: bool) -> ReleaseRows {
    ReleaseRows {
        destination: record.job.destination.to_string(),
        query: None,
        keys: Vec::new(),
        key_file: None,
        job: Some(job.to_string()),
        refused: false,
        // This leaves out the rows that a newer version has replaced.
        only_own_file: !record.is_in_set(),
        selected: None,
        anyway: false,
        reason,
        dry_run,
    }
}

/// Sends the rows of a delivered file again, with the values that they have when the next file is built.
async fn resend_rows(context: &Context, record: &Record, facts: &Delivery, retry: &Retry) -> Result<Done<Performed>> {
    let reason = execution::reason(retry.reason.as_ref(), retry.dry_run)?;
    let count = Box::pin(release_of(record, record.job.id, reason, true).run(context)).await?.about.released;
    // The file's sums would be wrong for a part of its rows.
    let rows =
        Some(facts.named.contents.clone()).filter(|all| all.count == count).unwrap_or_else(|| Rows::counted(count));
    let plan = execution::planned(context, record, verbs::resend_rows(facts, rows, record.is_accepted())).await?;
    Box::pin(retry.carry_out(context, record, plan, false)).await
}

/// Resend a file that has arrived, or may have.
///
/// A delivered file or set is sent from its stored copy, as a new delivery. With `build_anew`, its rows go into the next
/// file instead, with their current values. With `anyway`, a file whose outcome is unknown gets a replacement job. The
/// fields from `cannot_upload` to `only_if_unsent` apply only in that case.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[expect(clippy::struct_excessive_bools, reason = "independent options")]
pub struct Resend {
    /// The job's delivery key, id or id prefix.
    pub job: String,
    /// Required unless this is a dry run.
    pub reason: Option<Words>,
    /// Another name for the file. One without a folder stays in the folder of the first.
    pub name: Option<String>,
    /// The name of the one file of a set that is sent again.
    pub file: Option<String>,
    /// Send it although the outcome of the first copy is unknown, or the partner has accepted a part of it.
    #[serde(default)]
    pub anyway: bool,
    /// Your confirmation that earlier attempts can no longer upload their file, and why.
    pub cannot_upload: Option<String>,
    /// Where the partner's agreement to an overwrite is recorded.
    pub overwrite_agreement: Option<String>,
    /// The partner has removed the file that was last seen.
    #[serde(default)]
    pub file_removed: bool,
    /// Refuse if the file may have arrived, a newer one has its name, or the delivery was canceled or is too late.
    #[serde(default)]
    pub only_if_unsent: bool,
    /// Rebuild the file from current data, even if the original is stored.
    #[serde(default)]
    pub build_anew: bool,
    /// Only return the plan.
    #[serde(default)]
    pub dry_run: bool,
    /// The `plan_code` of a dry run. If the plan has changed since, the request is refused with `PlanChanged`.
    pub confirm: Option<String>,
}

impl Operation for Resend {
    type Answer = Done<Performed>;
    const ROUTE: Route = Route::post("action.resend", "/jobs/{job}/actions/resend", AccessRole::Replacer);

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let Self {
            job,
            reason,
            name,
            file,
            anyway,
            cannot_upload,
            overwrite_agreement,
            file_removed,
            only_if_unsent,
            build_anew,
            dry_run,
            confirm,
        } = self;
        let retry = Retry {
            job,
            reason,
            cannot_upload,
            overwrite_agreement,
            file_removed,
            only_if_unsent,
            build_anew,
            dry_run,
            confirm,
            ..Retry::default()
        };
        let (pool, mut record) = (&context.pool, execution::delivery(context, &retry.job).await?);
        if let Some(name) = &file {
            record = jobs::record(pool, (&jobs::file_of(pool, &record.job, name).await?).into()).await?;
        }
        let mut facts = Box::pin(record.facts(pool, Reach::OwnFiles)).await?;
        if file.is_some() {
            facts.named.contents = record.own_contents();
        }
        let plan = verbs::resend(&facts, anyway && name.is_none() && file.is_none(), build_anew);
        if !plan.has(Effect::SendCopy) {
            return Box::pin(retry.carry_out(context, &record, plan, false)).await;
        } else if build_anew && name.is_none() && file.is_none() && record.can_resend_rows() {
            return Box::pin(resend_rows(context, &record, &facts, &retry)).await;
        } else if build_anew
            && record.job.status == Status::Completed
            && !(Retry { build_anew: false, ..retry.clone() }).has_statements()
        {
            let text = "Nothing was changed. Rows can be resent only for a whole file or set that the partner has not \
                 refused, and whose rows still count as sent by it.";
            return Err(OperationError::conflict(
                "RowsMovedOn",
                Message::new(text).see(Action::Explain((&record.job).into())),
            ));
        } else if retry.has_statements() {
            return Err(OperationError::invalid(
                "the options for an unknown outcome need `anyway`, and a file whose outcome is unknown",
            ));
        } else if record.recorded_state() != DeliveryState::Delivered {
            // If the file is not delivered, the name must be unambiguous. This call refuses it otherwise.
            context.job(&retry.job).await?;
        }
        let plan = Plan { earlier_copies: waybill_store::verbs::copies(pool, record.job.id).await?, ..plan };
        let mut execution = Execution::begin(plan, retry.confirm.as_deref(), dry_run)?;
        let (job, reason) = (JobRef::from(&record.job), execution::reason(retry.reason.as_ref(), dry_run)?);
        if dry_run {
            jobs::prepare_resend(
                pool,
                job,
                jobs::ResendRequest { by: context.by(), reason: reason.0, name, file, anyway },
            )
            .await?;
            jobs::require_resendable(pool, job).await?;
        } else if let Some(step) = execution.steps().first() {
            let sentence = execution
                .note(step, take(context, ResendJob { job: job.id.to_string(), reason, name, file, anyway }).await)?;
            execution.lines.push(sentence);
        }
        Ok(execution.finish())
    }
}
