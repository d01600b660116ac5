//! The "family" of a job: all jobs with its delivery key, which are an original and its replacements.
//!
//! The partner knows only the delivery, so an explanation must consider all of them.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use futures::future::try_join_all;
use time::OffsetDateTime;
use uuid::Uuid;
use waybill_rules::job::model::Job;
use waybill_rules::job::status::{EventKind, FailureReason, Status};
use waybill_rules::policy::Conditions;
use waybill_rules::rows::KeyedQuery;
use waybill_rules::status::state::{DeliveryFacts, JobFacts, OtherFiles};
use waybill_store::adopted_files::BlockingFile;
use waybill_store::answers::summaries::Standing;
use waybill_store::attention::facts::StoredFacts;
use waybill_store::{
    self as store, AttemptEvent, AutomaticRetryOutlook, DeliveryOutlook, NewerDelivery, Pool, StoreError,
};

use super::partner_side::{PartnerAnswer, SeenFile, SeenKind};
use crate::answers::standing::Standings;
use crate::text::words::quoted;

/// An original and its replacements, newest first, with what happened to each.
#[derive(Debug, Default)]
pub struct Family {
    jobs: Vec<Job>,
    events: HashMap<Uuid, Vec<AttemptEvent>>,
    /// The jobs whose file may have arrived.
    arrivals: Vec<Uuid>,
    /// What an automatic retry would do, and whether a newer delivery has the name. It is read only if one of the jobs
    /// has failed.
    outlook: Option<DeliveryOutlook>,
    /// The files under a reused name on which these jobs failed, newest first.
    blocking_files: Vec<BlockingFile>,
    standings: Arc<Standings>,
    /// Every state of the delivery follows from these.
    facts: DeliveryFacts,
    /// The original is canceled, and may be replaced because its file was not approved.
    can_be_rebuilt: bool,
    /// The key of a later delivery with the same parameters, which may have made up for this one.
    later_delivery: Option<String>,
    /// When the history of the job that was asked about was purged.
    pub(super) purged_at: Option<store::Timestamp>,
}

type ConditionsByJob = HashMap<Uuid, Conditions>;

/// What the other jobs of a delivery key add to the explanation of one job.
#[derive(Debug, Clone, Copy)]
pub(super) struct Key {
    pub beside: Beside,
    /// How many jobs of the key may have delivered their file.
    pub publishes: usize,
    /// This job found the original's file, and a person said later that the partner does not have it.
    pub overtaken: bool,
    /// A person has adopted the file that was in the way.
    pub adopted: bool,
}

/// The furthest that any other job of the key has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Beside {
    /// There is no other job, or none sent anything.
    Nothing,
    /// Another job will send the file, or an automatic retry may create one.
    ToCome,
    /// Another job may have delivered the file.
    MayHave,
    /// A replacement found the file under its name and sent nothing, and no person has contradicted that since.
    Found,
    /// Another job delivered the file.
    Delivered,
}

impl Family {
    /// Reads all jobs with this job's key.
    pub async fn read(pool: &Pool, job: &Job) -> Result<Self, StoreError> {
        Ok(Box::pin(Self::read_all(pool, std::slice::from_ref(job))).await?.0.pop().unwrap_or_default())
    }

    /// Reads the family of each of these jobs, in their order. Also returns their conditions, by job.
    pub(super) async fn read_all(pool: &Pool, asked: &[Job]) -> Result<(Vec<Self>, ConditionsByJob), StoreError> {
        let ids: Vec<_> = asked.iter().map(|job| job.id).collect();
        let found = store::jobs_of_deliveries(pool, &ids).await?;
        let mut families = try_join_all(asked.iter().map(|job| Self::with_outlook(pool, job, &found))).await?;
        let ids_of = |wanted: fn(&Job) -> bool| -> Vec<_> {
            let all = families.iter().flat_map(|family| &family.jobs);
            all.filter(|job| wanted(job)).map(|job| job.id).collect::<BTreeSet<_>>().into_iter().collect()
        };
        let events = store::events_of_jobs(pool, &ids_of(|_| true)).await?;
        let standings = Arc::new(Standings::read(pool, &ids_of(is_authorized)).await?);
        try_join_all(families.iter_mut().zip(asked).map(|(family, job)| family.add_files_at_partner(pool, job)))
            .await?;
        // These are read after the jobs, so that a file which was sent just before the last job ended is not missed.
        let conditions = store::conditions_of_jobs(pool, &ids).await?;
        let stored = store::attention::facts::read(pool, &ids).await?;
        for (family, id) in families.iter_mut().zip(&ids) {
            let own = family.jobs.iter().filter_map(|job| Some((job.id, events.get(&job.id)?.clone())));
            (family.events, family.standings) = (own.collect(), Arc::clone(&standings));
            if let Some(stored) = stored.iter().find(|facts| facts.job == *id) {
                family.add_facts(stored, conditions.get(id));
            }
        }
        Ok((families, conditions))
    }

    /// Takes the jobs of this job's key from those that were `found`, and reads their outlook if one has failed.
    async fn with_outlook(pool: &Pool, job: &Job, found: &[Job]) -> Result<Self, StoreError> {
        let has_key = |other: &&Job| other.tenant == job.tenant && other.delivery_key == job.delivery_key;
        let mut jobs: Vec<_> = found.iter().filter(has_key).cloned().collect();
        // Repeat both reads until they agree on the latest job. Otherwise a replacement that was created between them
        // would be in neither. They disagree only if that job has just changed its state, which happens a bounded
        // number of times.
        while jobs.iter().any(|job| job.status == Status::Failed) {
            let outlook = store::delivery_outlook(pool, job.id).await?;
            if jobs.iter().any(|job| job.id == outlook.latest && job.status == outlook.latest_status) {
                return Ok(Self { jobs, outlook: Some(outlook), ..Self::default() });
            }
            jobs = store::jobs_of_deliveries(pool, &[job.id]).await?;
        }
        Ok(Self { jobs, ..Self::default() })
    }

    /// Reads which of our files may be at the partner, and which other files were in their way.
    async fn add_files_at_partner(&mut self, pool: &Pool, job: &Job) -> Result<(), StoreError> {
        if self.jobs.iter().any(is_authorized) {
            self.arrivals = store::possible_arrivals(pool, job.id).await?.iter().map(|arrival| arrival.job).collect();
        }
        if self.jobs.iter().any(|job| job.failure_reason == Some(FailureReason::FinalNameOccupied)) {
            self.blocking_files = store::adopted_files::blocking_files(pool, job.id).await?;
        }
        Ok(())
    }

    fn add_facts(&mut self, stored: &StoredFacts, conditions: Option<&Conditions>) {
        let unapproved = conditions.and_then(|conditions| conditions.unapproved_file.as_ref());
        let other_files = conditions.map(|conditions| OtherFiles {
            set: conditions.set.clone(),
            pieces: conditions.pieces.clone(),
            has_separate_retry: unapproved.is_some_and(|file| file.separate_retry.is_some()),
        });
        self.can_be_rebuilt = unapproved.is_some_and(|file| file.original_can_be_rebuilt);
        (self.later_delivery, self.purged_at) = (stored.later_delivery.clone(), stored.purged_at);
        let jobs = self.jobs.iter().map(|job| self.facts_of(job, stored)).collect();
        self.facts = DeliveryFacts { jobs, other_files: other_files.unwrap_or_default(), file: *stored.file };
    }

    fn facts_of(&self, job: &Job, stored: &StoredFacts) -> JobFacts {
        let could_be_retried = job.status == Status::Failed || job.replaces.is_some() || self.can_be_rebuilt;
        JobFacts {
            id: job.id,
            status: job.status,
            has_found_the_file: self.found_the_file(job),
            awaits_automatic_retry: self.awaited_automatic_retry().is_some() && self.latest() == Some(job.id),
            is_contradicted: stored.contradicted.contains(&job.id),
            may_have_lost_a_retry: could_be_retried && stored.before_loss.contains(&job.id),
        }
    }

    #[cfg(test)]
    pub(super) fn of(jobs: Vec<Job>) -> Self {
        let stored = StoredFacts {
            job: Uuid::nil(),
            purged_at: None,
            file: waybill_rules::status::file_facts::FileFacts::default().into(),
            contradicted: Vec::new(),
            before_loss: Vec::new(),
            later_delivery: None,
        };
        let mut family = Self { jobs, ..Self::default() };
        family.add_facts(&stored, None);
        family
    }

    /// All jobs of the key, newest first.
    pub fn jobs(&self) -> &[Job] {
        &self.jobs
    }

    pub const fn facts(&self) -> &DeliveryFacts {
        &self.facts
    }

    /// The id of the latest job. `None` unless a job of the key has failed.
    pub fn latest(&self) -> Option<Uuid> {
        self.outlook.as_ref().map(|outlook| outlook.latest)
    }

    /// The latest job, if an automatic retry created it.
    pub fn created_by_automatic_retry(&self) -> Option<&Job> {
        let outlook = self.outlook.as_ref().filter(|outlook| outlook.is_by_order)?;
        self.jobs.iter().find(|job| job.id == outlook.latest)
    }

    /// What the destination's automatic retry will do about the failure of the latest job.
    pub fn order(&self) -> Option<AutomaticRetryOutlook> {
        self.outlook.as_ref()?.order
    }

    /// Like [`Self::order`], but only if the automatic retry will replace the job or may still do so.
    pub fn awaited_automatic_retry(&self) -> Option<AutomaticRetryOutlook> {
        self.order().filter(|order| order.verdict.is_pending())
    }

    /// A newer delivery under the same file name. `None` unless a job of the key has failed.
    pub fn newer(&self) -> Option<&NewerDelivery> {
        self.outlook.as_ref()?.newer.as_ref()
    }

    /// The warning for a person who retries a delivery whose data may have been sent again under another key.
    /// A ledger prevents that, and a finished file has no parameters that could tell.
    pub(crate) fn note_on_later_delivery(&self, conditions: &Conditions) -> Option<String> {
        let is_unguarded = !conditions.keyed.queries.values().any(KeyedQuery::withholds) && conditions.upload.is_none();
        let key = self.later_delivery.as_ref().filter(|_| is_unguarded)?;
        Some(format!(
            "The later delivery “{}” had the same parameters, so the partner may already have this data.",
            quoted(key, 200)
        ))
    }

    /// True of a replacement that found an earlier job's file at the partner, unless a person has contradicted that since.
    pub fn found_the_file(&self, job: &Job) -> bool {
        job.failure_reason == Some(FailureReason::OriginalDelivered) && !self.overtaken(job)
    }

    /// The jobs whose file may have arrived.
    pub(crate) fn arrivals(&self) -> impl Iterator<Item = &Job> {
        self.jobs.iter().filter(|job| self.arrivals.contains(&job.id))
    }

    /// True if the partner may have this job's file, so that a person can record it as delivered.
    pub fn may_have_arrived(&self, job: &Job) -> bool {
        job.publish_intended_at.is_some() || self.arrivals.contains(&job.id)
    }

    /// The file under a reused name that this job failed on.
    pub fn blocking_file(&self, job: &Job) -> Option<&BlockingFile> {
        self.blocking_files.iter().find(|file| file.job == job.id)
    }

    /// The last file on which a job of the key failed, if a person has adopted it.
    pub fn adopted_file(&self) -> Option<&BlockingFile> {
        self.blocking_files.first().filter(|file| file.adopted_by.is_some())
    }

    /// True if the original's state allows a replacement, its file was not approved, or the file that it failed on was adopted.
    pub fn is_replaceable(&self, original: &Job) -> bool {
        original.status.is_replaceable(original.failure_reason)
            || self.can_be_rebuilt
            || self.blocking_file(original).is_some_and(|file| file.adopted_by.is_some())
    }

    /// Like [`Self::is_replaceable`], but also true for a file of a set whose name was occupied. A set can be completed
    /// only under its own names, so the file is retried once the foreign file is removed.
    pub fn accepts_retry(&self, original: &Job) -> bool {
        self.is_replaceable(original)
            || (original.failure_reason == Some(FailureReason::FinalNameOccupied)
                && self.facts.other_files.set.is_some())
    }

    pub fn events(&self, job: Uuid) -> &[AttemptEvent] {
        self.events.get(&job).map_or(&[], Vec::as_slice)
    }

    /// The partner's acknowledgment of a job, or of the original whose file that job found.
    pub fn answer(&self, job: &Job) -> Option<PartnerAnswer> {
        let found = job.failure_reason == Some(FailureReason::OriginalDelivered);
        let about = if found { self.original(job) } else { job };
        PartnerAnswer::with_standing(about, self.events(about.id), self.standings.of_file(about.id))
    }

    /// The overall result of the partner's answers to a job, or to all files of its set.
    pub fn standing(&self, job: &Job) -> Option<Standing> {
        self.standings.of(job.id)
    }

    /// Like [`Self::standing`], without the other files of its set.
    pub fn standing_of_file(&self, job: &Job) -> Option<&Standing> {
        self.standings.of_file(job.id)
    }

    /// True if the partner has also accepted this job's file, or their answers about it disagree.
    pub(super) fn has_answer_against_refusal(&self, job: &Job) -> bool {
        self.standing_of_file(job).is_some_and(|one| one.is_disputed || one.was_accepted)
    }

    /// The file that the newest check for any job of the key found under this job's final name.
    pub fn seen_file(&self, job: &Job) -> Option<SeenFile> {
        let mut events: Vec<&AttemptEvent> = self.events.values().flatten().collect();
        events.sort_by_key(|event| event.id);
        SeenFile::of(job.expected.as_ref().or(self.original(job).expected.as_ref())?, events)
    }

    /// True if a later job of the key was authorized to publish. A file under the final name may then be that job's.
    pub fn was_followed(&self, job: &Job) -> bool {
        self.jobs.iter().any(|other| other.created_at > job.created_at && other.publish_intended_at.is_some())
    }

    /// The risk that a person has to consider before replacing this job. `None` if nothing of its key can have reached
    /// the partner, and nothing speaks against sending it now. `own` are the job's conditions, if they were read already.
    pub async fn risk_of_replacing(
        &self,
        pool: &Pool,
        job: &Job,
        own: Option<&Conditions>,
    ) -> Result<Option<&'static str>, StoreError> {
        Ok(if self.newer().is_some() || self.adopted_file().is_some_and(|file| file.overtaken) {
            Some("A retry would overwrite a newer file with older data.")
        } else if self.adopted_file().is_some() {
            Some("A retry overwrites the existing file that was adopted.")
        } else if self.jobs.iter().any(|job| job.status == Status::OutcomeUnknown) {
            Some("The first file may have arrived, and the partner would then have it twice.")
        } else if self.jobs.iter().any(|job| self.may_have_arrived(job) || self.answer(job).is_some()) {
            Some("If the recorded outcome is wrong and the first file did arrive, the partner gets it twice.")
        } else if self.seen_file(job).is_some_and(|seen| seen.kind != SeenKind::Nothing) {
            Some("At the last check, the partner had a file with the same name.")
        } else if self.outlook.as_ref().is_some_and(|outlook| outlook.was_canceled) {
            Some("Someone canceled this delivery.")
        } else {
            // A person's replacement is not bound by `not_after`, so only the original's conditions have that time.
            let conditions = match own.filter(|_| job.replaces.is_none()) {
                Some(own) => own,
                None => &store::job_conditions(pool, self.original(job).id).await?,
            };
            if conditions.resends.is_some() {
                Some("This is a resend, so the partner got the file before.")
            } else {
                conditions.too_late().map(|_| "The latest time allowed for sending it has passed.")
            }
        })
    }

    /// The original: this job, or the one that it replaces.
    pub fn original<'a>(&'a self, job: &'a Job) -> &'a Job {
        let id = job.replaces.unwrap_or(job.id);
        self.jobs.iter().find(|other| other.id == id).unwrap_or(job)
    }

    /// The replacement whose existence prevents another one.
    pub fn holder(&self, original: Uuid) -> Option<&Job> {
        self.jobs.iter().find(|job| job.replaces == Some(original) && job.status.holds_slot(job.failure_reason))
    }

    pub(super) fn key(&self, job: &Job) -> Key {
        let others = || self.jobs.iter().filter(|other| other.id != job.id);
        let others_say = others().map(|other| if self.overtaken(other) { Beside::Nothing } else { beside(other) });
        let others_say = others_say.chain(self.awaited_automatic_retry().map(|_| Beside::ToCome));
        Key {
            beside: others_say.max_by_key(|says| *says as u8).unwrap_or(Beside::Nothing),
            publishes: others().chain([job]).filter(|job| self.may_have_arrived(job)).count(),
            overtaken: self.overtaken(job),
            adopted: self.adopted_file().is_some(),
        }
    }

    /// True if this replacement found the original's file, and the original was recorded as failed after that.
    fn overtaken(&self, job: &Job) -> bool {
        let original = self.original(job);
        job.failure_reason == Some(FailureReason::OriginalDelivered)
            && original.status == Status::Failed
            && self.concluded(job.id) < self.concluded(original.id)
    }

    /// When the last outcome of a job was recorded.
    pub fn concluded(&self, job: Uuid) -> Option<OffsetDateTime> {
        self.events(job).iter().rev().find(|event| concludes(event.kind)).map(|event| event.recorded_at)
    }
}

const fn is_authorized(job: &Job) -> bool {
    job.delivery_authorized_at.is_some()
}

/// True of the events that record how a job ended, or correct that.
pub(super) const fn concludes(kind: EventKind) -> bool {
    match kind {
        EventKind::Finished
        | EventKind::Failed
        | EventKind::Reconciled
        | EventKind::ResolvedByRecovery
        | EventKind::Corrected => true,
        EventKind::Claimed
        | EventKind::DeliveryAuthorized
        | EventKind::PublishIntended
        | EventKind::Stopped
        | EventKind::ReleasedByWorker
        | EventKind::RequeuedByRecovery
        | EventKind::StoppedByRecovery
        | EventKind::AttemptsExhausted
        | EventKind::DeliveryEvidence => false,
    }
}

const fn beside(job: &Job) -> Beside {
    match job.status {
        Status::Completed => Beside::Delivered,
        Status::Delivering | Status::OutcomeUnknown => Beside::MayHave,
        Status::Running if job.stop_request.is_some() => Beside::Nothing,
        Status::Queued | Status::Running => Beside::ToCome,
        Status::Canceled | Status::Rejected | Status::Stopped => Beside::Nothing,
        Status::Failed => match job.failure_reason {
            Some(FailureReason::OriginalDelivered) => Beside::Found,
            Some(
                FailureReason::BuildFailed
                | FailureReason::AttemptsExhausted
                | FailureReason::NotDelivered
                | FailureReason::FinalNameOccupied,
            )
            | None => Beside::Nothing,
        },
    }
}
