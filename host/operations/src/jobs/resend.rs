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
use waybill_rules::verbs::{self, Copying, Delivery, Obstacle, Plan};
use waybill_store::kept_files::{self, NewResend, ResendOutcome};
use waybill_store::{self as store, Pool};

use super::read::{find, record};
use crate::actions::action::{Action, JobRef};
use crate::actions::message::Message;
use crate::error::OperationError;
use crate::explain::{Reach, Record};
use crate::verbs::{refusal, wording};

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

/// Plans a copy of the file or set of `found`, which is the record of `request.file` if that is given. `wants_rows` says
/// that the person has asked for its rows instead, and that they cannot be sent.
pub async fn plan_copy(
    pool: &Pool,
    (found, facts): (&Record, &Delivery),
    request: ResendRequest,
    wants_rows: bool,
) -> Result<(Plan, NewResend), OperationError> {
    let Record { job, conditions, .. } = found;
    let whole_set = request.file.is_none() && conditions.set.as_ref().is_some_and(|set| !set.is_member());
    let name = match request.name {
        Some(_) if whole_set => {
            return Err(OperationError::invalid(
                "this delivery is a set of files; to resend under another name, choose one file",
            ));
        }
        Some(name) => Some(other_name(pool, found, &name).await?),
        None => None,
    };
    let copying = Copying { anyway: request.anyway, wants_rows, ..copying(pool, found, whole_set).await? };
    let new = NewResend { id: Uuid::now_v7(), of: job.id, by: request.by, reason: request.reason, name, whole_set };
    match verbs::copy(facts, copying) {
        Ok(plan) => Ok((Plan { name_of_copy: new.name.clone(), ..plan }, new)),
        Err(why) => Err(refusal(pool, why, found).await),
    }
}

/// The facts about a copy of the job's file or, with `whole_set`, of all files if it is the job of a set.
pub(crate) async fn copying(pool: &Pool, found: &Record, whole_set: bool) -> Result<Copying, OperationError> {
    let Record { job, conditions, .. } = found;
    let whole_set = whole_set && conditions.set.as_ref().is_some_and(|set| !set.is_member());
    let files = files_of(job.id, conditions).into_iter().map(|(id, _)| id);
    let files: Vec<_> = files.filter(|id| whole_set || *id == job.id).collect();
    let is_forgotten = conditions.set.as_ref().and_then(|set| set.files.last()).is_some_and(|last| last.is_forgotten);
    let content = conditions.kept.as_ref().map(|kept| &kept.content).or(conditions.upload.as_ref());
    Ok(Copying {
        is_partly_accepted: found.standing().is_some_and(|one| one.result == Some(AnswerResult::PartlyAccepted)),
        has_decided_rows: store::verbs::has_decided_rows(pool, &files).await?,
        is_of_other_job: conditions.resends.is_some() || is_forgotten || found.delivery().job != job.id,
        is_stored: content.is_some_and(|content| !content.removed),
        is_set_incomplete: whole_set && conditions.set.as_ref().is_some_and(|set| set.missing().is_some()),
        is_outdated: store::verbs::has_outdated_rows(pool, &files).await?,
        has_open_copy: found.open_resend().is_some(),
        earlier_copies: store::verbs::copies(pool, job.id).await?,
        ..Copying::default()
    })
}

/// Plans and creates a copy. Returns the resend, and what it will do in sentences.
pub async fn resend(
    pool: &Pool,
    job: JobRef,
    request: ResendRequest,
) -> Result<(CreatedResend, String), OperationError> {
    let file = match &request.file {
        Some(name) => (&file_of(pool, &find(pool, job).await?, name).await?).into(),
        None => job,
    };
    let found = record(pool, file).await?;
    let facts = Box::pin(found.facts(pool, Reach::OwnFiles)).await?;
    let (_, new) = Box::pin(plan_copy(pool, (&found, &facts), request, false)).await?;
    create_copy(pool, job.tenant, &new).await
}

/// Creates the copy that [`plan_copy`] has planned.
pub async fn create_copy(
    pool: &Pool,
    tenant: Uuid,
    new: &NewResend,
) -> Result<(CreatedResend, String), OperationError> {
    let written = kept_files::create_resend(pool, new).await;
    let (outcome, id) =
        written.map_err(|error| OperationError::of_write(error, Action::Explain(JobRef { tenant, id: new.of })))?;
    require_created(outcome, JobRef { tenant, id })?;
    describe(pool, JobRef { tenant, id }).await
}

fn require_created(outcome: ResendOutcome, about: JobRef) -> Result<(), OperationError> {
    let why = match outcome {
        ResendOutcome::Created => return Ok(()),
        ResendOutcome::NotDelivered => Obstacle::NotDelivered,
        ResendOutcome::NotKept => Obstacle::NotKept,
        ResendOutcome::Outdated => Obstacle::CopyOutdated,
        ResendOutcome::ResendOpen => Obstacle::CopyOpen,
    };
    Err(wording::refused(why, refusal::not_created(why, about)))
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
async fn other_name(pool: &Pool, Record { job, family, .. }: &Record, typed: &str) -> Result<String, OperationError> {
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
