//! The two verbs that send: retry and resend.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;
use uuid::Uuid;
use waybill_operations::explain::{DeliveryState, Reach, Record};
use waybill_operations::rows::{self, Selection};
use waybill_operations::text::words;
use waybill_operations::verbs::refusal;
use waybill_operations::{JobRef, Message, OperationError, jobs};
use waybill_rules::access::AccessRole;
use waybill_rules::job::status::Status;
use waybill_rules::verbs::{self, Delivery, Effect, File, Plan, Refused, Rows, Statements, Step};

use super::execution::{self, Execution, Fields, Performed, answer, audited, take};
use crate::operation::{Context, Operation, Result};
use crate::requests::fields::{Done, Words};
use crate::requests::replacements::{ReplaceJob, Replacement};
use crate::requests::resends::ResendJob;
use crate::requests::rows::{MOST_BODY_BYTES, ReleaseRows};
use crate::route::Route;

/// What was read about a delivery for its plan.
struct Subject {
    record: Record,
    facts: Delivery,
    /// The records of the other files in the facts.
    others: Vec<Record>,
}

impl Subject {
    async fn read(context: &Context, record: Record, reach: Reach, selected: Option<&[Uuid]>) -> Result<Self> {
        let (facts, others) = Box::pin(record.facts_of_rows(&context.pool, reach, selected)).await?;
        Ok(Self { record, facts, others })
    }

    /// The first file that fits, or else the named one.
    fn file(&self, fits: impl Fn(&File) -> bool) -> (&Record, &File) {
        let file = self.facts.files().find(|file| fits(file)).unwrap_or(&self.facts.named);
        (self.others.iter().find(|other| other.job.id == file.job).unwrap_or(&self.record), file)
    }

    /// Turns a refusal into words, and names its file if the delivery has several.
    async fn planned(&self, context: &Context, plan: std::result::Result<Plan, Refused>) -> Result<Plan> {
        let Refused { why, file: job } = match plan {
            Ok(plan) => return Ok(plan),
            Err(refused) => refused,
        };
        let (record, file) = self.file(|file| Some(file.job) == job);
        let mut error = refusal(&context.pool, why, record).await;
        if let (OperationError::Refused(refusal), Some(_), 2..) = (&mut error, job, self.others.len()) {
            refusal.message.0.splice(0..0, Message::new(format!("{}: ", words::bounded(&file.name, 200))).0);
        }
        Err(if job.is_some() { error.with("job", file.replacing.original.to_string()) } else { error })
    }
}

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
        let subject = Subject::read(context, record, Reach::TroubledPieces, selected.as_deref()).await?;
        let plan = match selection {
            Some(_) => verbs::retry_rows(&subject.facts).map_err(Refused::from),
            None => verbs::retry(&subject.facts, self.statements(context, &subject.record, true).await?),
        };
        let mut plan = subject.planned(context, plan).await?;
        if let Some(selection) = &selection {
            let limits = "Single rows can be retried only while the partner's refusal of them awaits a decision.";
            selection.require_covered(&context.pool, &plan, (&subject.record.job).into(), limits).await?;
        }
        rows::count_refusals_in(&context.pool, &mut plan).await?;
        if self.has_statements() && !plan.steps.iter().any(|step| step.effect.creates_job()) {
            return Err(OperationError::invalid(
                "refused rows are sent with the next file, so this creates no job; give only a reason",
            ));
        }
        Box::pin(self.carry_out(context, &subject, plan, true)).await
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

    async fn statements(&self, context: &Context, record: &Record, only_if_settled: bool) -> Result<Statements> {
        let terms = self.replacement(record.job.id, only_if_settled)?.terms(context, true);
        terms.statements(&context.pool, &record.job).await
    }

    async fn carry_out(
        &self,
        context: &Context,
        subject: &Subject,
        plan: Plan,
        only_if_settled: bool,
    ) -> Result<Done<Performed>> {
        let (mut execution, record) = (Execution::begin(plan, self.confirm.as_deref(), self.dry_run)?, &subject.record);
        // Only the ledger can tell whether it accepts these steps, so all are tried before any is taken.
        let is_tried = |step: &&Step| !(step.effect.creates_job() || self.dry_run || execution.has_one_step());
        for step in execution.steps().iter().filter(is_tried) {
            self.mark_rows(context, record, step, true).await.map_err(|error| execution.interrupted(step, error))?;
        }
        for step in execution.steps() {
            let done = if step.effect.creates_job() {
                Box::pin(self.replace(context, subject, &step, only_if_settled)).await
            } else {
                self.mark_rows(context, record, &step, self.dry_run).await
            };
            let sentence = execution.note(&step, done)?;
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

    async fn mark_rows(&self, context: &Context, record: &Record, step: &Step, dry_run: bool) -> Result<Done<Fields>> {
        let request = ReleaseRows {
            refused: step.effect == Effect::SendRefusedRows,
            only_own_file: step.effect != Effect::SendRowsAgain || !record.is_in_set(),
            selected: Some(step.rows.ids.clone()).filter(|ids| !ids.is_empty()),
            ..release_of(record, step.subject, execution::reason(self.reason.as_ref(), self.dry_run)?, dry_run)
        };
        take(context, request).await
    }

    async fn replace(
        &self,
        context: &Context,
        subject: &Subject,
        step: &Step,
        only_if_settled: bool,
    ) -> Result<Done<Fields>> {
        let request = self.replacement(step.subject, only_if_settled)?;
        let (file, terms) = (subject.file(|file| file.name == step.name), request.terms(context, self.dry_run));
        let writing = Box::pin(jobs::create_replacement(&context.pool, file, terms));
        let is_for_approval = step.effect == Effect::BuildForApproval;
        if self.dry_run {
            let jobs::Replacement { original, delivery_key, notes, .. } = writing.await?;
            let subject =
                if is_for_approval { ("delivery_key", json!(delivery_key)) } else { ("job", json!(original)) };
            return answer("DryRun", "", json!({ subject.0: subject.1, "notes": notes }));
        }
        let asked_for = JobRef { tenant: context.tenant, id: step.subject };
        let done = audited(context, &request, async { Ok(Replacement::done(asked_for, writing.await?)) }).await?;
        if !is_for_approval {
            return Ok(done);
        }
        // In the released form of this answer, `job` is the new job, and not the original.
        let [job, notes] = ["replacement", "notes"].map(|field| done.about.get(field));
        let sentence = format!("The new job has the same delivery key, {}.", step.name);
        answer("Created", &sentence, json!({ "job": job, "delivery_key": step.name, "notes": notes }))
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
async fn resend_rows(context: &Context, subject: &Subject, retry: &Retry) -> Result<Done<Performed>> {
    let Subject { record, facts, .. } = subject;
    let reason = execution::reason(retry.reason.as_ref(), retry.dry_run)?;
    let count = Box::pin(release_of(record, record.job.id, reason, true).run(context)).await?.about.released;
    // The file's sums would be wrong for a part of its rows.
    let rows =
        Some(facts.named.contents.clone()).filter(|all| all.count == count).unwrap_or_else(|| Rows::counted(count));
    let plan = execution::planned(context, record, verbs::resend_rows(facts, rows, record.is_accepted())).await?;
    Box::pin(retry.carry_out(context, subject, plan, false)).await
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
        let mut subject = Subject::read(context, record, Reach::OwnFiles, None).await?;
        if file.is_some() {
            subject.facts.named.contents = subject.record.own_contents();
        }
        let (record, is_whole) = (&subject.record, name.is_none() && file.is_none());
        let statements = retry.statements(context, record, false).await?;
        let wants_rows = build_anew
            && record.job.status == Status::Completed
            && !(Retry { build_anew: false, ..retry.clone() }).has_statements();
        if let Some(plan) = verbs::replace_missing(&subject.facts, statements).filter(|_| anyway && is_whole) {
            let plan = subject.planned(context, plan).await?;
            return Box::pin(retry.carry_out(context, &subject, plan, false)).await;
        } else if build_anew && is_whole && record.can_resend_rows() {
            return Box::pin(resend_rows(context, &subject, &retry)).await;
        } else if retry.has_statements() && !wants_rows {
            return Err(OperationError::invalid(
                "the options for an unknown outcome need `anyway`, and a file whose outcome is unknown",
            ));
        } else if record.recorded_state() != DeliveryState::Delivered {
            // If the file is not delivered, the name must be unambiguous. This call refuses it otherwise.
            context.job(&retry.job).await?;
        }
        let reason = execution::reason(retry.reason.as_ref(), dry_run)?;
        let request = ResendJob { job: record.job.id.to_string(), reason, name, file, anyway };
        let planning = jobs::plan_copy(pool, (record, &subject.facts), request.terms(context), wants_rows);
        let (plan, new) = Box::pin(planning).await?;
        let mut execution = Execution::begin(plan, retry.confirm.as_deref(), dry_run)?;
        if let Some(step) = execution.steps().first().filter(|_| !dry_run) {
            let writing = async {
                let (created, sentence) = jobs::create_copy(pool, context.tenant, &new).await?;
                Ok(Done::new("Created", sentence, created))
            };
            let sentence = execution.note(step, audited(context, &request, Box::pin(writing)).await)?;
            execution.lines.push(sentence);
        }
        Ok(execution.finish())
    }
}
