//! Sends a delivered file once more, on a named person's decision. The first delivery stays as it is.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_rules::answers::AnswerResult;
use waybill_rules::ids::{DestinationId, TenantId};
use waybill_rules::job::model::Job;
use waybill_rules::job::names::check_name;
use waybill_rules::job::portable_name;
use waybill_rules::policy::Conditions;
use waybill_store::kept_files::{self, NewResend, ResendOutcome};
use waybill_store::{self as store, Pool};

use super::read::find;
use crate::action::{Action, Input, JobRef};
use crate::error::OperationError;
use crate::explain::Family;
use crate::message::Message;
use crate::standing::Standings;

#[derive(Debug, Clone)]
pub struct ResendRequest {
    pub by: String,
    pub reason: String,
    /// Another name for the file. One without a folder stays in the folder of the first.
    pub name: Option<String>,
    /// The name of the one file of a set that is sent again.
    pub file: Option<String>,
    /// Send it although the partner has accepted a part of the first copy.
    pub anyway: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct CreatedResend {
    /// The new job.
    #[serde(flatten)]
    pub job: JobRef,
    pub delivery_key: String,
    /// The original job of the delivery that is repeated.
    pub resends: Uuid,
    /// The names under which the files are sent.
    pub files: Vec<String>,
    /// The checksum that a second person must approve first.
    pub checksum_to_approve: Option<String>,
}

/// Refuses what can be known in advance. Returns the resend that would be created.
pub async fn prepare_resend(pool: &Pool, job: JobRef, request: ResendRequest) -> Result<NewResend, OperationError> {
    let asked = find(pool, job).await?;
    let job = match &request.file {
        Some(name) => file_of(pool, &asked, name).await?,
        None => asked,
    };
    let conditions = store::job_conditions(pool, job.id).await?;
    crate::explain::pieces::refuse_run(&conditions)?;
    let whole_set = request.file.is_none() && conditions.set.as_ref().is_some_and(|set| !set.is_member());
    let name = match request.name {
        Some(_) if whole_set => {
            return Err(OperationError::invalid(
                "this delivery is a set of files; to resend under another name, choose one file",
            ));
        }
        Some(name) => Some(other_name(pool, &job, &name).await?),
        None => None,
    };
    let standings = Standings::read(pool, &[job.id]).await?;
    let standing = standings.of(job.id).filter(|standing| standing.result == Some(AnswerResult::PartlyAccepted));
    if let Some(standing) = standing.filter(|_| !request.anyway) {
        let text = format!(
            "Nothing was created. The partner has already processed the first copy ({}), and may process the accepted rows twice. \
             Send only the refused rows. If they have asked for the whole file, repeat this with ",
            standing.summary
        );
        return Err(OperationError::conflict("PartlyAccepted", Message::new(text).input(Input::Anyway).text(".")));
    }
    let files = files_of(job.id, &conditions).into_iter().map(|(id, _)| id);
    let files: Vec<_> = files.filter(|id| whole_set || *id == job.id).collect();
    if !request.anyway && store::verbs::has_decided_rows(pool, &files).await? {
        let text = "Nothing was created. Some rows of this refused file have been retried or written off since, and \
             the copy would still contain them. Retry the other rows instead. If the partner has asked for the whole \
             file, repeat this with ";
        return Err(OperationError::conflict("RowsMovedOn", Message::new(text).input(Input::Anyway).text(".")));
    }
    Ok(NewResend { id: Uuid::now_v7(), of: job.id, by: request.by, reason: request.reason, name, whole_set })
}

/// What a dry run can tell of the database's answer.
pub async fn require_resendable(pool: &Pool, job: JobRef) -> Result<(), OperationError> {
    let record = super::read::record(pool, job).await?;
    if record.recorded_state() != crate::explain::DeliveryState::Delivered {
        return require_created(ResendOutcome::NotDelivered, job);
    }
    let conditions = store::job_conditions(pool, record.delivery().job).await?;
    let is_kept =
        conditions.kept.map(|kept| kept.content).or(conditions.upload).is_some_and(|content| !content.removed);
    require_created(if is_kept { ResendOutcome::Created } else { ResendOutcome::NotKept }, job)
}

/// Returns the resend, and what it will do in sentences.
pub async fn resend(
    pool: &Pool,
    job: JobRef,
    request: ResendRequest,
) -> Result<(CreatedResend, String), OperationError> {
    let new = prepare_resend(pool, job, request).await?;
    let written = kept_files::create_resend(pool, &new).await;
    let (outcome, id) =
        written.map_err(|error| OperationError::of_write(error, Action::Explain(JobRef { id: new.of, ..job })))?;
    require_created(outcome, JobRef { id, ..job })?;
    describe(pool, JobRef { id, ..job }).await
}

fn require_created(outcome: ResendOutcome, about: JobRef) -> Result<(), OperationError> {
    let (code, text) = match outcome {
        ResendOutcome::Created => return Ok(()),
        ResendOutcome::NotDelivered => (
            "NotDelivered",
            "Only a file that is recorded as delivered can be sent again, so nothing was created. Retry a file that did not arrive, and \
             settle an unknown outcome first.",
        ),
        ResendOutcome::NotKept => (
            "NotKept",
            "The file is not stored, so it cannot be resent. Nothing was created. If each row is sent only once, \
             add `--build-anew`, which sends the file's rows with today's values. Otherwise create a new job. To keep future files, set \
             `keep_files` under [destination.rules].",
        ),
        ResendOutcome::Outdated => (
            "Outdated",
            "This file cannot be resent, because a newer version of one of its rows has been sent since. Nothing \
             was created. To send the current versions of its rows, use `waybill row resend`.",
        ),
        ResendOutcome::ResendOpen => {
            ("ResendOpen", "An earlier resend of this file is not settled yet. Nothing was created.")
        }
    };
    Err(OperationError::conflict(code, Message::new(text).see(Action::Explain(about))))
}

/// Finds the job that sends the file with this name, in the set of `job` or as `job` itself.
pub async fn file_of(pool: &Pool, job: &Job, name: &str) -> Result<Job, OperationError> {
    let files = files_of(job.id, &store::job_conditions(pool, job.id).await?);
    let mut matching: Vec<_> = files.iter().filter(|(_, own)| own == name).collect();
    if matching.is_empty() {
        matching.extend(files.iter().filter(|(_, own)| own.rsplit('/').next() == Some(name)));
    }
    if let [(id, _)] = matching[..] {
        return find(pool, JobRef { tenant: job.tenant, id: *id }).await;
    }
    let names: Vec<_> = files.into_iter().map(|(_, name)| name).collect();
    let has = if names.is_empty() {
        "It has no kept file".to_owned()
    } else {
        format!("Its files are: {}", names.join(", "))
    };
    Err(OperationError::not_found(
        "NoSuchFile",
        Message::new(format!("The delivery has no single file named {name:?}. {has}.")),
    ))
}

fn files_of(job: Uuid, conditions: &Conditions) -> Vec<(Uuid, String)> {
    match &conditions.set {
        Some(set) => set.files.iter().map(|file| (file.job, file.kept.name.clone())).collect(),
        None => conditions.kept.iter().map(|kept| (job, kept.name.clone())).collect(),
    }
}

/// Checks the name that a person has chosen, and gives it the folder of the first file if it has none.
async fn other_name(pool: &Pool, job: &Job, typed: &str) -> Result<String, OperationError> {
    let family = Family::read(pool, job).await?;
    let first = family.jobs().iter().find_map(|one| one.expected.as_ref());
    let name = match first.and_then(|file| file.name.rsplit_once('/')).filter(|_| !typed.contains('/')) {
        Some((folder, _)) => format!("{folder}/{typed}"),
        None => typed.to_owned(),
    };
    check_name(&name).map_err(|error| OperationError::invalid(format!("the name cannot be used: {error}")))?;
    let terms = store::registered_terms(pool, TenantId(job.tenant), DestinationId(job.destination)).await?;
    let takes_any = terms.is_some_and(|terms| terms.contract.get("any_names") == Some(&true.into()));
    match portable_name::problem(&name).filter(|_| !takes_any) {
        Some(why) => Err(OperationError::invalid(format!("the name {name:?} {why}; choose another"))),
        None => Ok(name),
    }
}

async fn describe(pool: &Pool, created: JobRef) -> Result<(CreatedResend, String), OperationError> {
    let (job, conditions) = (find(pool, created).await?, store::job_conditions(pool, created.id).await?);
    let files: Vec<_> = files_of(job.id, &conditions).into_iter().map(|(_, name)| name).collect();
    let what = match &files[..] {
        [name] => format!("the same file again, as {name}"),
        all => format!("the same {} files again", all.len()),
    };
    let mut sentence = format!(
        "Job {} sends {what}. If the partner still has a file of that name, the job fails instead of overwriting it.",
        job.id
    );
    let waits = conditions.file_to_approve().is_some();
    if waits {
        sentence.push_str(" A second person must approve it first, because the partner gets the file a second time.");
    }
    if store::installation_in_recovery_mode(pool).await? {
        sentence.push_str(" The database was restored or failed over, so the job is blocked by recovery mode.");
    }
    let resend = CreatedResend {
        job: created,
        delivery_key: job.delivery_key,
        resends: conditions.resends.map_or_default(|first| first.job),
        files,
        checksum_to_approve: conditions.checksum_to_approve.filter(|_| waits).map(|checksum| checksum.to_string()),
    };
    Ok((resend, sentence))
}
