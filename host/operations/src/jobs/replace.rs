//! Creates a replacement: a job that delivers the same delivery key again, on a named person's decision.

use uuid::Uuid;
use waybill_rules::ids::{DestinationId, JobId, TenantId};
use waybill_rules::job::model::Job;
use waybill_rules::policy::Conditions;
use waybill_rules::refusal::old_dates;
use waybill_rules::verbs::{self, File, FoundFile, Obstacle, Overwrite, RowsDecision, Statements};
use waybill_store::rows::decisions;
use waybill_store::{self as store, NewReplacement, OpenAttempt, Pool, ReplacementRefused};

use super::read::{not_found, record};
use crate::actions::action::{Action, Input, JobRef};
use crate::actions::message::Message;
use crate::error::OperationError;
use crate::explain;
use crate::explain::{Consequence, Reach, Record};
use crate::server_check::cannot_overwrite;
use crate::text::words;
use crate::verbs::refusal::{not_replaceable, refusal, slot_taken};
use crate::verbs::wording;

const HELD: &str = "The database was restored or failed over, so the new job is blocked by recovery mode. Unblock it only if the \
     partner does not have this delivery; see `waybill database show`.";

#[derive(Debug, Clone)]
#[expect(clippy::struct_excessive_bools, reason = "independent options")]
pub struct ReplaceRequest {
    pub by: String,
    pub reason: String,
    /// The person's statement that open attempts can no longer upload their file, and why.
    pub cannot_upload: Option<String>,
    /// Where the partner's agreement to an overwrite is recorded.
    pub overwrite_agreement: Option<String>,
    /// The partner has removed the file that was last seen under the final name.
    pub file_removed: bool,
    /// Refuse if there is any risk for a person to consider.
    pub only_if_unsent: bool,
    /// Refuse while the outcome of a job of the key is unknown.
    pub only_if_settled: bool,
    /// Build the file anew, although the first one is kept.
    pub build_anew: bool,
    /// Only describe the replacement.
    pub dry_run: bool,
}

#[derive(Debug)]
pub struct Replacement {
    pub id: Uuid,
    pub original: Uuid,
    pub delivery_key: String,
    pub open_attempts: Vec<OpenAttempt>,
    /// What the person's statements were taken to cover.
    pub notes: Vec<String>,
    /// What the replacement will do.
    pub sentence: String,
}

impl ReplaceRequest {
    /// What the planner needs to know of this request about a job.
    pub async fn statements(&self, pool: &Pool, job: &Job) -> Result<Statements, OperationError> {
        let overwrite = if self.overwrite_agreement.is_none() {
            Overwrite::NotAgreed
        } else if cannot_overwrite(pool, TenantId(job.tenant), DestinationId(job.destination)).await?.is_some() {
            Overwrite::Unsupported
        } else {
            Overwrite::Agreed
        };
        let Self { file_removed, only_if_unsent, only_if_settled, build_anew, .. } = *self;
        Ok(Statements { overwrite, file_removed, only_if_unsent, only_if_settled, builds_anew: build_anew })
    }
}

/// Plans and creates the replacement of a job, or of its original if it is a replacement itself. For the job of a set, it
/// replaces the member that keeps the set from going on.
pub async fn replace(pool: &Pool, job: JobRef, request: ReplaceRequest) -> Result<Replacement, OperationError> {
    let mut found = record(pool, job).await?;
    if let Some(id) = explain::file_set::member_in_the_way(&found.job, &found.conditions) {
        found = record(pool, JobRef { id, ..job }).await?;
    }
    let file = Box::pin(found.facts(pool, Reach::Advice)).await?.named;
    let made = match verbs::obstacle_to_replacing(&file, request.statements(pool, &found.job).await?) {
        Some(why) => Err(refusal(pool, why, &found).await.with("job", file.replacing.original.to_string())),
        None => Box::pin(create_replacement(pool, (&found, &file), request)).await,
    };
    let Some(original) = found.job.replaces else { return made };
    let note = format!("{} is itself a retry, so the original job is retried: {original}.", found.job.id);
    match made {
        Ok(made) => Ok(Replacement { notes: [vec![note], made.notes].concat(), ..made }),
        Err(OperationError::Refused(mut refused)) => {
            refused.message = refused.message.text(format!("\n{note}"));
            Err(OperationError::Refused(refused))
        }
        Err(other) => Err(other),
    }
}

/// Creates the replacement that a plan has for this file.
pub async fn create_replacement(
    pool: &Pool,
    (found, file): (&Record, &File),
    request: ReplaceRequest,
) -> Result<Replacement, OperationError> {
    let (job, original) = (&found.job, JobRef { tenant: found.job.tenant, id: file.replacing.original });
    let open_attempts = store::open_attempts(pool, TenantId(job.tenant), JobId(original.id)).await?;
    let mut notes = notes(pool, found, file, &request).await?;
    if !open_attempts.is_empty() {
        let who =
            if request.cannot_upload.is_some() { "You confirm" } else { "You must confirm, with --cannot-upload," };
        notes.push(format!("{who} that these attempts can no longer upload:\n{}", listed(&open_attempts)));
    }
    let (id, delivery_key) = (Uuid::now_v7(), job.delivery_key.clone());
    let is_adopted = found.family.adopted_file().is_some();
    let sentence = consequence(id, &delivery_key, request.overwrite_agreement.as_deref(), is_adopted);
    let mut made = Replacement { id, original: original.id, delivery_key, open_attempts, notes, sentence };
    if request.dry_run {
        return Ok(made);
    }
    // The new file must be able to take the rows that an approver's refusal has put on hold.
    while found.conditions.must_be_rebuilt()
        && !request.reason.trim().is_empty()
        && decisions::decide_rows_of(pool, job.id, RowsDecision::Owed, false, &request.by, &request.reason).await?
    {}
    let new = NewReplacement {
        id,
        tenant: job.tenant,
        original: original.id,
        created_by: request.by,
        reason: request.reason,
        overwrite_agreement_ref: request.overwrite_agreement,
        cannot_upload: request.cannot_upload,
    };
    let written = store::create_replacement(pool, new, request.build_anew).await;
    let error = match written {
        Ok(Ok(())) => {
            let conditions = store::job_conditions(pool, id).await?;
            made.notes.extend(conditions.file_to_approve().map(waybill_rules::keeping::KeptFile::approval_sentence));
            return Ok(made);
        }
        Ok(Err(refused)) => refusal_by_store(pool, original, &refused).await?,
        Err(error) => OperationError::of_write(error, Action::Explain(original)),
    };
    Err(error.with("job", original.id.to_string()))
}

/// What a person should know about the replacement, and what their statements are taken to cover.
async fn notes(
    pool: &Pool,
    found: &Record,
    file: &File,
    request: &ReplaceRequest,
) -> Result<Vec<String>, OperationError> {
    let Record { job, family, .. } = found;
    let has_file = found.conditions.replacement_has_file && !request.build_anew;
    let conditions = Conditions { replacement_has_file: has_file, ..found.conditions.clone() };
    let (original, source) = (family.original(job), explain::kept_file::source_of_replacement(&conditions));
    let mut notes = Vec::from_iter(conditions.set.as_ref().zip(conditions.kept.as_ref()).map(|(set, kept)| {
        format!("{} This replaces {}, and the rest of the set follows.", set.progress(), kept.name)
    }));
    notes.extend(source.map(|source| source.sentence().to_owned()));
    notes.extend(conditions.resent_by.iter().map(|resend| {
        format!(
            "The file was resent as {}, which is {}. The partner may have that copy.",
            resend.delivery_key, resend.status
        )
    }));
    notes.extend(family.note_on_later_delivery(&conditions));
    // Giving up is no way to current dates while the partner may have the first file.
    if source == Some(Consequence::BuiltAnew) && family.arrivals().next().is_none() {
        notes.extend(old_dates(original.created_at, &conditions, &found.zone));
    }
    let is_removed = |ours: FoundFile| {
        ours == FoundFile::Ours || (ours == FoundFile::PossiblyOurs && request.overwrite_agreement.is_none())
    };
    let removed = family.seen_file(original).filter(|_| file.replacing.found.is_some_and(is_removed));
    notes.extend(removed.map(|seen| format!("You confirm that the file has been removed. {}", seen.in_the_way())));
    notes.extend(family.adopted_file().filter(|file| file.overtaken).map(|_| explain::adoption::OVERTAKEN.to_owned()));
    if store::installation_in_recovery_mode(pool).await? {
        notes.push(HELD.to_owned());
    }
    notes.extend(store::delivery_outlook(pool, job.id).await?.newer.as_ref().map(explain::older_over_newer));
    Ok(notes)
}

fn consequence(id: Uuid, key: &str, overwrite_agreement: Option<&str>, file_adopted: bool) -> String {
    let overwrites = match overwrite_agreement {
        Some(agreement) => {
            format!("It may overwrite a file under the final name, as agreed in {}", words::stopped(agreement))
        }
        None if file_adopted => {
            "It overwrites the adopted file, or a file that we have delivered there since.".to_owned()
        }
        None => "If a different file already has the name, the job leaves that file alone and fails. \
             If the contract reuses file names and that file is our previous delivery, \
             the job instead waits for the partner to collect it, or overwrites it if the contract allows that."
            .to_owned(),
    };
    let key = if words::is_generated_key(key) { String::new() } else { format!(" “{key}”") };
    format!(
        "job {id} retries the delivery{key}. It first checks the partner's server, where that is possible: if the \
         original's file is there, it \
         sends nothing. {overwrites}"
    )
}

async fn refusal_by_store(
    pool: &Pool,
    original: JobRef,
    refused: &ReplacementRefused,
) -> Result<OperationError, OperationError> {
    let said = Message::new(words::sentence(&refused.to_string()));
    Ok(match refused {
        ReplacementRefused::NotFound => not_found(original),
        ReplacementRefused::ReasonMissing => {
            OperationError::conflict("ReasonMissing", said.text(" Add it with ").input(Input::Reason).text("."))
        }
        ReplacementRefused::IsReplacement { original: id } => {
            let action =
                Action::Replace { job: JobRef { id: *id, ..original }, file_removed: false, is_unknown: false };
            OperationError::try_again("IsReplacement", said.text(" ").action(action))
        }
        ReplacementRefused::NotReplaceable { .. } => {
            wording::refused(Obstacle::NotFailed, not_replaceable(refused, original))
        }
        ReplacementRefused::SlotTaken => {
            wording::refused(Obstacle::SlotTaken, slot_taken(&record(pool, original).await?))
        }
        ReplacementRefused::EarlierAttemptsOpen(open) => {
            let meaning = " WORDS, you confirm that none of these can still upload its file, and say why: its host is \
                 permanently shut down, its credentials were revoked, or the partner has closed its upload. If you \
                 are wrong, the partner may get the file twice.";
            let message = said.text(format!(" Nothing was created.\n{}\nWith ", listed(open)));
            OperationError::conflict("EarlierAttemptsOpen", message.input(Input::CannotUpload).text(meaning))
        }
        ReplacementRefused::Moved => OperationError::try_again("Moved", said),
    })
}

/// One line per attempt.
fn listed(open: &[OpenAttempt]) -> String {
    let lines: Vec<String> = open
        .iter()
        .map(|open| {
            let attempt = open.attempt.map_or_else(
                || format!("job {}, which has no attempt yet", open.job),
                |attempt| format!("attempt {attempt} of job {}", open.job),
            );
            let why = if open.publish_intended {
                "it was authorized to publish its file, and may still do so"
            } else {
                "it has not ended, or the database may have lost the record that it was authorized to publish"
            };
            format!("  {attempt} ({}): {why}", open.status)
        })
        .collect();
    lines.join("\n")
}
