//! Reads jobs: the summary of one, everything that is recorded about it, or a list.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_rules::answers::AnswerResult;
use waybill_rules::ids::{JobId, TenantId};
use waybill_rules::job::model::Job;
use waybill_rules::job::status::Status;
use waybill_rules::pieces::Pieces;
use waybill_rules::policy::Conditions;
use waybill_rules::status::delivery::StatusFacts;
use waybill_rules::status::file_facts::FileFacts;
use waybill_rules::status::list_facts::ListFacts;
use waybill_store::answers::summaries::Standing;
use waybill_store::attention::problems::FileState;
use waybill_store::{self as store, AttemptEvent, JobFilter, Pool, Timestamp};

use super::kept::Comparison;
use super::kept::summary::KeptFileSummary;
use super::search;
use crate::actions::action::{Action, JobRef};
use crate::actions::message::Message;
use crate::answers::standing::Standings;
use crate::error::OperationError;
use crate::explain::alert::Alert;
use crate::jobs::waiting::{WaitReader, first_sentence, waits_of};
use crate::text::{times, words};
use crate::{destinations, explain};

/// A job's current state and terms.
pub async fn show(pool: &Pool, job: JobRef) -> Result<JobSummary, OperationError> {
    let job = find(pool, job).await?;
    let family = explain::Family::read(pool, &job).await?;
    let own = JobSummary::of(&job, family.events(job.id));
    let own = store::circumstances_of(pool, &[job.id]).await?.iter().fold(own, |own, around| own.among(&job, around));
    let summary = JobSummary {
        reason: first_sentence(waits_of(pool, &job).await?).or(own.reason),
        awaits_standing_order: family.facts().jobs.iter().any(|one| one.id == job.id && one.awaits_automatic_retry),
        delivery: Some(explain::Delivery::of(&job, &family)),
        ..own
    };
    if let Some(at) = store::retention::purged_at(pool, job.id).await? {
        return Ok(JobSummary { alert: Some(explain::purged::status(at)), ..summary });
    }
    let partner = explain::read_partner_side(pool, &job, &family).await?;
    let awaited = partner.awaited.map(explain::Awaited::sentence);
    let alert = held(pool, &job).await?.or(partner.alert.as_ref().map(Alert::sentence));
    let conditions = store::job_conditions(pool, job.id).await?;
    let keyed_rows = explain::rows::read(pool, &[(job.id, &conditions)]).await?.remove(&job.id);
    let is_to_approve = explain::awaits_approval(&job, &conditions) && conditions.file_to_approve().is_some();
    let comparison = if is_to_approve { Some(Comparison::read(pool, &job).await?) } else { None };
    Ok(JobSummary {
        comparison,
        keyed_rows,
        differs_from_earlier: explain::kept_file::differs(&job, &family),
        answer: partner.answer,
        standing: partner.standing,
        awaited,
        alert,
        ..summary.with_conditions(&job, &conditions)
    })
}

/// Everything that is recorded about a job, from which [`explain::Story`] is made.
pub async fn record(pool: &Pool, job: JobRef) -> Result<explain::Record, OperationError> {
    Ok(Box::pin(explain::Record::read(pool, find(pool, job).await?)).await?)
}

/// Which jobs to list.
#[derive(Debug, Default)]
pub struct JobQuery {
    /// A search in the syntax of [`search::parse`]. Its times are read in the query's time zone.
    pub search: Option<String>,
    pub time_zone: Option<String>,
    pub statuses: Vec<Status>,
    /// A name or an id.
    pub destination: Option<String>,
    /// The destinations to which a token is limited. Others look like missing ones.
    pub within: Option<Vec<Uuid>>,
    pub delivery_key: Option<String>,
    pub created_by: Option<String>,
    pub after: Option<store::JobCursor>,
    pub limit: u16,
}

pub struct JobList {
    pub jobs: Vec<JobSummary>,
    pub next: Option<store::JobCursor>,
    /// How the search was read, in a sentence.
    pub understood: Option<String>,
}

/// These tenants' jobs, newest first. Only a query about one tenant can name a destination.
pub async fn list(pool: &Pool, tenants: &[Uuid], query: JobQuery) -> Result<JobList, OperationError> {
    let (mut search, mut understood) = (store::JobSearch::default(), None);
    if let Some(text) = query.search.as_ref().filter(|text| !text.trim().is_empty()) {
        let zone = times::zone(query.time_zone.clone())?;
        let all = destinations::states_of_tenants(pool, tenants, query.within.as_deref()).await?;
        let now = store::clock(pool).await?;
        search = search::parse(text, &all, &zone, now).map_err(OperationError::invalid)?;
        understood = Some(search::in_words(&search, &all, &zone));
    }
    let Some(search) = narrowed(pool, tenants.first().copied().unwrap_or_default(), search, &query).await? else {
        return Ok(JobList { jobs: Vec::new(), next: None, understood });
    };
    let states = search.states.clone();
    let page = store::list_jobs_of_tenants(pool, tenants, search, query.after, query.limit).await?;
    let mut jobs = summaries(pool, &page.jobs).await?;
    jobs.retain(|job| states.is_empty() || states.contains(&job.status_facts().assess().status));
    Ok(JobList { jobs, next: page.next, understood })
}

/// The tenant's jobs with these ids, in their order, as a list shows them.
pub async fn list_by_id(pool: &Pool, tenant: Uuid, ids: &[Uuid]) -> Result<Vec<JobSummary>, OperationError> {
    let found = store::jobs_of_deliveries(pool, ids).await?;
    let own = |id: &Uuid| found.iter().find(|job| job.id == *id && job.tenant == tenant).cloned();
    let jobs: Vec<_> = ids.iter().filter_map(own).collect();
    summaries(pool, &jobs).await
}

/// Builds the summaries for a list. Each kind of detail is read for all jobs at once, where that is possible.
async fn summaries(pool: &Pool, found: &[Job]) -> Result<Vec<JobSummary>, OperationError> {
    let ids =
        |wanted: &dyn Fn(&Job) -> bool| found.iter().filter(|job| wanted(job)).map(|job| job.id).collect::<Vec<_>>();
    let (all, failed) = (ids(&|_| true), ids(&|job| job.status == Status::Failed));
    // These jobs may need an alert or an answer beside their status, because of a restore or of something that was seen
    // on the partner's server.
    let noteworthy = store::noteworthy_jobs(pool, &all).await?;
    let awaiting = if failed.is_empty() { failed } else { store::awaiting_automatic_retry(pool, &failed).await? };
    let concluded = ids(&|job| {
        matches!(job.status, Status::Completed | Status::Failed | Status::OutcomeUnknown)
            || noteworthy.contains(&job.id)
    });
    let events = store::events_of_jobs(pool, &concluded).await?;
    let standings = Standings::read(pool, &concluded).await?;
    let circumstances = store::circumstances_of(pool, &all).await?;
    let (mut jobs, mut waits) = (Vec::new(), WaitReader::default());
    for job in found {
        let events = events.get(&job.id).map_or(&[][..], Vec::as_slice);
        let mut summary =
            JobSummary { awaits_standing_order: awaiting.contains(&job.id), ..JobSummary::of(job, events) };
        if let Some(around) = circumstances.iter().find(|around| around.job == job.id) {
            summary = summary.among(job, around);
            summary.reason = first_sentence(waits.read(pool, job, around).await?).or(summary.reason);
        }
        // `standing` sums up all answers that a reader has read. `answer`, below, also covers acknowledgments.
        summary.standing = standings.of(job.id);
        // A refusal reaches the job's events only with the next check of the server, and must be shown before that.
        let is_refused = standings.of_file(job.id).is_some_and(|own| own.result == Some(AnswerResult::Refused));
        if is_refused || noteworthy.contains(&job.id) {
            // Only a job that reached the publish fence can have an acknowledgment.
            let events = if job.publish_intended_at.is_some() { events } else { &[] };
            summary.answer = explain::PartnerAnswer::with_standing(job, events, standings.of_file(job.id));
            // `Some(false)` says that the final check for an acknowledgment is not overdue, so a list never reports
            // that.
            let alert = Alert::of(job, events, Some(false))
                .filter(|_| summary.answer.is_none() && job.status != Status::Failed);
            summary.alert = held(pool, job).await?.or(alert.as_ref().map(Alert::sentence));
        }
        jobs.push(summary);
    }
    Ok(jobs)
}

/// Combines the query's fields with its search. `None` if they exclude each other.
async fn narrowed(
    pool: &Pool,
    tenant: Uuid,
    search: store::JobSearch,
    query: &JobQuery,
) -> Result<Option<store::JobSearch>, OperationError> {
    let mut destination = None;
    if let Some(typed) = &query.destination {
        let missing = || OperationError::not_found("NoSuchDestination", destinations::missing(tenant, typed));
        destination = Some(destinations::resolve(pool, tenant, typed).await?.ok_or_else(missing)?);
    }
    let combined = || {
        let filter = JobFilter {
            statuses: both(&search.filter.statuses, &query.statuses)?,
            delivery_key: both(search.filter.delivery_key.as_slice(), query.delivery_key.as_slice())?.pop(),
            created_by: both(search.filter.created_by.as_slice(), query.created_by.as_slice())?.pop(),
            destination: None,
        };
        let named = both(&search.destinations, destination.as_slice())?;
        let destinations = both(&named, query.within.as_deref().unwrap_or_default())?;
        Some(store::JobSearch { filter, destinations, ..search })
    };
    Ok(combined())
}

/// Intersects two filters, of which an empty one allows everything. `None` if nothing is left.
fn both<T: Clone + PartialEq>(one: &[T], other: &[T]) -> Option<Vec<T>> {
    if one.is_empty() || other.is_empty() {
        return Some([one, other].concat());
    }
    Some(one.iter().filter(|item| other.contains(item)).cloned().collect::<Vec<_>>())
        .filter(|common| !common.is_empty())
}

/// Returns the alert for a job that is in recovery mode.
async fn held(pool: &Pool, job: &Job) -> Result<Option<String>, OperationError> {
    Ok(explain::held::is_held(pool, job).await?.then(|| explain::held::STATUS.to_owned()))
}

/// Refuses a job whose history was purged, because nothing can be decided without it.
pub(super) async fn require_history(pool: &Pool, job: &Job) -> Result<(), OperationError> {
    let purged = store::retention::purged_at(pool, job.id).await?;
    purged.map_or(Ok(()), |at| Err(OperationError::conflict("Purged", Message::new(explain::purged::status(at)))))
}

/// Refuses a run, because only its pieces have files and answers.
pub async fn with_own_file(pool: &Pool, job: JobRef) -> Result<JobRef, OperationError> {
    explain::pieces::refuse_run(&store::job_conditions(pool, find(pool, job).await?.id).await?).map(|()| job)
}

pub async fn find(pool: &Pool, job: JobRef) -> Result<Job, OperationError> {
    store::find_tenant_job(pool, TenantId(job.tenant), JobId(job.id)).await?.ok_or_else(|| not_found(job))
}

/// The refusal for a missing job. Another tenant's job gets the same refusal.
pub(super) fn not_found(JobRef { tenant, id }: JobRef) -> OperationError {
    no_such(tenant, &id.to_string())
}

pub(super) fn no_such(tenant: Uuid, id: &str) -> OperationError {
    let message =
        Message::new(format!("the tenant has no job with the id or key {id}; `")).action(Action::ListJobs { tenant });
    OperationError::not_found("NotFound", message.text("` shows its jobs"))
}

/// A job as a person or a script reads it.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct JobSummary {
    pub job: Uuid,
    #[serde(default)]
    pub tenant: Uuid,
    /// `Failed/NotDelivered`, `Running`: for people.
    pub state: String,
    pub status: String,
    pub failure_reason: Option<String>,
    /// The state of its delivery, as on the day's page. Absent if another job shows that, or if `status` says it all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file_state: Option<FileState>,
    /// It waits until a person approves it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub awaits_approval: bool,
    pub delivery_key: String,
    pub destination: Uuid,
    #[serde(default)]
    pub destination_name: String,
    /// When the file was delivered, as on its receipt. Null unless the job is Completed, or if a restore has lost that time.
    pub delivered_at: Option<Timestamp>,
    /// Why it failed, was rejected or has an unknown outcome, or what it waits for besides a free host, in a sentence.
    pub reason: Option<String>,
    /// What it exports: the parameters.
    pub scope: serde_json::Value,
    pub version: i32,
    /// Its own start time, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub not_before: Option<Timestamp>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rows: Option<u64>,
    /// Its serial number, if it has one. It is left out of lists.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub serial: Option<i64>,
    /// When its file is due. It is left out of lists.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deadline: Option<Timestamp>,
    /// The time after which its file may not be sent. It is left out of lists.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub not_after: Option<Timestamp>,
    pub attempts: i32,
    pub file: Option<String>,
    pub bytes: Option<u64>,
    pub sha256: Option<String>,
    /// What the partner answered.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub answer: Option<explain::PartnerAnswer>,
    /// What all answers say of the file, or of the set. Present if a reader reads the partner's answers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub standing: Option<Standing>,
    /// The agreed answer that has not arrived, in a sentence.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub awaited: Option<String>,
    /// What a person should know before relying on the state.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub alert: Option<String>,
    /// It has failed, and an automatic retry will replace it or may still do so.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub awaits_standing_order: bool,
    /// What has become of its delivery key as a whole. It is left out of lists.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delivery: Option<explain::Delivery>,
    /// Why it is Rejected, with a stable `code`.
    #[schemars(with = "Option<serde_json::Map<String, serde_json::Value>>")]
    pub rejection: Option<serde_json::Value>,
    pub replaces: Option<Uuid>,
    /// When the job that it replaces was created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub original_created_at: Option<Timestamp>,
    /// Whether this replacement's file has other bytes than the one before it. It is left out of lists.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub differs_from_earlier: Option<bool>,
    /// The job whose file this one sends once more. It is left out of lists.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resends: Option<Uuid>,
    /// The jobs that send this one's file once more. It is left out of lists.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub resent_by: Vec<Uuid>,
    /// The set that it belongs to. It is left out of lists.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub set: Option<SetSummary>,
    /// Present if it is a run: it has no file, and each of its pieces is a job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pieces: Option<Box<Pieces>>,
    /// The job of its run, if it is a piece. It is left out of lists.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub piece_of: Option<Uuid>,
    /// Its kept file. The job of a set has all files of the set. It is left out of lists.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kept_files: Vec<KeptFileSummary>,
    /// While its kept file awaits an approval: its total, beside those of the last files. It is left out of lists.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub comparison: Option<Comparison>,
    /// The reference by which the partner's answers name its file, such as a message id. It is left out of lists.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reference: Option<String>,
    /// What the partner's API has replied, such as its own id for the import. It is left out of lists.
    #[serde(default, skip_serializing_if = "waybill_rules::api::ReplyFields::is_empty")]
    pub reply_fields: waybill_rules::api::ReplyFields,
    /// The name that its uploaded file had at the sender.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub uploaded_as: Option<String>,
    /// Present if a query of its destination has a `row_key`. It is left out of lists.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keyed_rows: Option<store::rows::of_job::RowsOfJob>,
    pub created_at: Timestamp,
    pub created_by: String,
}

/// How far a set of files has come.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct SetSummary {
    /// The set's own job, which sends the last file.
    pub job: Uuid,
    pub files: usize,
    pub delivered: usize,
}

impl JobSummary {
    /// Sums up the partner's answers in a few words. Returns `None` if they are only awaited. It also does so if `answer`
    /// contradicts the delivery, as a refusal does, because that is more important to show.
    pub fn result(&self) -> Option<&str> {
        let is_doubted = self.answer.as_ref().is_some_and(|answer| answer.kind.is_against());
        self.standing.as_ref().filter(|one| one.has_news() && !is_doubted).map(|one| one.summary.as_str())
    }

    /// True if the partner has refused its delivered file, and has never accepted any of it.
    pub fn is_refused(&self) -> bool {
        self.status == "Completed"
            && self.answer.as_ref().is_some_and(|answer| answer.kind == explain::AnswerKind::Refused)
            && !self.standing.as_ref().is_some_and(|standing| standing.is_disputed || standing.was_accepted)
    }

    /// The facts from which the state follows that a list shows: that of its delivery, unless another job has taken its place.
    pub fn status_facts(&self) -> StatusFacts {
        let by_status = || Some(FileFacts::of_status(self.status.parse().ok()?).state());
        let state = self.file_state.or_else(by_status).unwrap_or(FileState::Waiting);
        let is_replaced = self.file_state.is_none() && matches!(state, FileState::Failed | FileState::Rejected);
        StatusFacts { state, awaits_approval: self.awaits_approval, is_replaced, is_refused: self.is_refused() }
    }

    /// The name of its file, or how far its pieces have come.
    pub fn file_or_pieces(&self) -> Option<String> {
        self.pieces.as_deref().map(Pieces::in_short).or_else(|| self.file.clone())
    }

    /// The job with its terms, files and set, from a record that was read for another purpose.
    pub(crate) fn of_record(record: &explain::Record) -> Self {
        let (job, conditions) = (&record.job, &record.conditions);
        Self {
            destination_name: record.destination_name().to_owned(),
            awaits_approval: explain::awaits_approval(job, conditions),
            pieces: conditions.pieces.clone(),
            ..Self::of(job, record.family.events(job.id)).with_conditions(job, conditions)
        }
    }

    fn with_conditions(self, job: &Job, conditions: &Conditions) -> Self {
        let set = conditions.set.as_ref();
        Self {
            kept_files: KeptFileSummary::all_of(job, conditions),
            reference: conditions.reference.clone(),
            piece_of: conditions.piece_of,
            reply_fields: conditions.reply_fields.clone(),
            uploaded_as: conditions.upload.as_ref().and_then(|upload| upload.name.clone()),
            rows: conditions.rows,
            serial: conditions.serial.or(conditions.kept.as_ref().and_then(|kept| kept.serial)),
            resends: conditions.resends.as_ref().map(|first| first.job),
            resent_by: conditions.resent_by.iter().map(|resend| resend.job).collect(),
            set: set.map(|set| SetSummary { job: set.job, files: set.files.len(), delivered: set.delivered() }),
            deadline: conditions.deadline.map(Timestamp),
            not_after: conditions.not_after.map(Timestamp),
            ..self
        }
    }

    /// Adds what is stored outside the job's own table row (`around`), such as its destination's name, its delivery's
    /// state and its pieces. `conditions` has what can make the job wait, such as a kept file that needs approval.
    fn among(self, job: &Job, around: &store::Circumstances) -> Self {
        let conditions = around.conditions.as_deref();
        Self {
            destination_name: around.destination_name.clone(),
            file_state: around.list_facts.as_deref().map(ListFacts::state),
            reason: around.refusal.as_ref().map(|refusal| refusal.sentence("it")).or(self.reason),
            pieces: around.pieces.as_deref().cloned().map(Box::new),
            awaits_approval: conditions.is_some_and(|conditions| explain::awaits_approval(job, conditions)),
            rows: around
                .rows
                .and_then(|rows| rows.try_into().ok())
                .or(conditions.and_then(|all| all.kept.as_ref()?.rows)),
            original_created_at: around.original_created_at,
            ..self
        }
    }

    /// `events` are needed only of a job that is Completed or Failed, or whose outcome is unknown.
    fn of(job: &Job, events: &[AttemptEvent]) -> Self {
        Self {
            job: job.id,
            tenant: job.tenant,
            state: words::state(job.status, job.failure_reason),
            status: job.status.to_string(),
            failure_reason: job.failure_reason.map(|reason| reason.to_string()),
            file_state: None,
            awaits_approval: false,
            delivery_key: job.delivery_key.clone(),
            destination: job.destination,
            destination_name: String::new(),
            delivered_at: explain::delivered_at(job, events).map(Timestamp),
            // The partner's answer to a delivered file has a field of its own.
            reason: explain::cause(job, events).filter(|_| job.status != Status::Completed),
            scope: job.scope.clone(),
            version: job.version,
            not_before: job.not_before.map(Timestamp),
            attempts: job.attempt_count,
            file: job.expected.as_ref().map(|file| file.name.clone()),
            bytes: job.expected.as_ref().map(|file| file.bytes),
            sha256: job.expected.as_ref().map(|file| file.sha256.to_string()),
            answer: None,
            standing: None,
            awaited: None,
            rows: None,
            serial: None,
            deadline: None,
            not_after: None,
            alert: None,
            awaits_standing_order: false,
            delivery: None,
            rejection: job.rejection.clone(),
            replaces: job.replaces,
            original_created_at: None,
            differs_from_earlier: None,
            resends: None,
            resent_by: Vec::new(),
            set: None,
            pieces: None,
            piece_of: None,
            kept_files: Vec::new(),
            comparison: None,
            reference: None,
            reply_fields: waybill_rules::api::ReplyFields::new(),
            uploaded_as: None,
            keyed_rows: None,
            created_at: Timestamp(job.created_at),
            created_by: job.created_by.clone(),
        }
    }
}
