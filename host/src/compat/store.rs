//! What version 0.2.0 exported as `waybill::store`.

use std::collections::BTreeMap;
use std::time::Duration;

use uuid::Uuid;
use waybill_rules::ids::{AttemptId, DestinationId, JobId, TenantId};
use waybill_rules::job::evidence::{Evidence, PublishForm};
use waybill_rules::job::model::{ClaimedJob, Job};
use waybill_rules::job::on_record::{AttemptOnRecord, KeyHistory};
use waybill_rules::job::status::FailureReason;
use waybill_store::{self as store, CreationDetails, Setback};
pub use waybill_store::{
    AgreementInForce, AppliedMigration, AttemptEvent, AttemptStage as Standing, Attention, Authorization, Cancellation,
    CancellationRequest, CheckedServer, Claim, ClaimedEntry, ComingLook, ConnectOptions, CorrectedOutcome as Corrected,
    Correction, CorrectionRefused, CreatedOnce, Creation, DatabaseState, DeliveryOutcome, DestinationPause,
    DestinationState, Disabled, DueLook, Edit, EvidenceKind as Ground, ExpiredAfter, ExpiredAttempt as Expired,
    FenceRequest as Fencing, FileToAuthorize as Delivery, FinalPlace, Finish, FinishedCheck, HeldBack, JobCursor,
    JobFilter, JobPage, JobSnapshot as Found, JoinOutcome as Joining, JoinedDestination, KeyedCreation, LARGEST_PAGE,
    LaterLooks, LossAcceptance as Acceptance, LossAcceptanceOutcome as Accepted, LossOf, MigrateError, Migrated,
    NewJob, NewReplacement, NextLook, OpenAttempt, OutboxAnswer, OutcomeDecision as Decision, PAUSE_CAP, PAUSE_FIRST,
    PauseOutcome as Pausing, PolicyFacts, Pool, PublishedWakeup, Purpose, REREAD_WITHIN, ReceivedWakeup,
    ReconciledOutcome as Conclusion, Reconciliation, ReconciliationByHand, RecordedCancellation, RecordedCheck,
    RecordedCreation as Made, RecordedEdit, Release, Released, ReplacementRefused, Resumed, ServerFindings as Showed,
    StoreError, SweptJob as Swept, Switch, SwitchOutcome as Switched, TakeOverKind as Case, TermsEdit, WakeupHint,
    WakeupHints, WordsMissing, Write, accept_loss, acknowledgment_period, all_destinations, claim_look, clear_pause,
    clock, connect, correct, database_state, destination_state, destinations_of, differing_digests as differ,
    disable_destination, disabled, edit_terms, enable_destination, events_of, fence_earlier, find_check, find_expired,
    find_job, finish_look, found, hand_back_wakeup, intend_removal, keep_check, latest_check, listen_wakeups,
    mark_attention, migrate, open_earlier_attempts, policy_facts, receive_wakeups, reconcile, reconcile_by_hand,
    reject, request_cancellation, settle_wakeup, watch_stop,
};

pub mod take_over {
    pub use waybill_store::take_over::{Resolution, Resolve, TakeOver, exhaust, requeue, resolve, stop};
}

pub async fn create(pool: &Pool, job: NewJob) -> Result<Creation, StoreError> {
    store::create(pool, job, CreationDetails::default()).await
}

pub async fn create_once(pool: &Pool, request: KeyedCreation) -> Result<CreatedOnce, StoreError> {
    store::create_once(pool, request, CreationDetails::default()).await
}

pub async fn created_before(pool: &Pool, request: &KeyedCreation) -> Result<Option<CreatedOnce>, StoreError> {
    store::created_before(pool, request, &CreationDetails::default(), None).await
}

pub async fn list_jobs(
    pool: &Pool,
    tenant: Uuid,
    filter: &JobFilter,
    after: Option<JobCursor>,
    most: u16,
) -> Result<JobPage, StoreError> {
    store::list_jobs(pool, tenant, &filter.clone().into(), after, most).await
}

pub async fn claim(pool: &Pool, claim: Claim) -> Result<Write<ClaimedJob>, StoreError> {
    store::claim(pool, claim, None).await
}

pub async fn release(pool: &Pool, release: Release) -> Result<Write<Released>, StoreError> {
    store::release(pool, release, true).await
}

pub async fn authorize_delivery(pool: &Pool, delivery: Delivery) -> Result<Authorization, StoreError> {
    store::authorize_delivery(pool, delivery, None).await
}

pub async fn create_replacement(
    pool: &Pool,
    new: NewReplacement,
) -> Result<Result<(), ReplacementRefused>, StoreError> {
    store::create_replacement(pool, new, false).await
}

pub async fn finish_delivery(pool: &Pool, finish: Finish) -> Result<Write<()>, StoreError> {
    store::finish_delivery(pool, finish, None).await
}

pub async fn upsert_destinations(
    pool: &Pool,
    joined: &[JoinedDestination],
) -> Result<Vec<(Uuid, Joining)>, StoreError> {
    Ok(store::upsert_destinations(pool, joined, &BTreeMap::new()).await?.0)
}

pub async fn claim_outbox(
    pool: &Pool,
    owner: &str,
    token: Uuid,
    page: u32,
    lease: Duration,
) -> Result<Vec<ClaimedEntry>, StoreError> {
    store::claim_outbox(pool, store::BROKER_CHANNEL, owner, token, page, lease).await
}

pub async fn complete_outbox(pool: &Pool, message: Uuid, token: Uuid) -> Result<OutboxAnswer, StoreError> {
    Ok(store::complete_outbox(pool, &[message], Some(token)).await?.pop().unwrap_or(OutboxAnswer::Missing))
}

pub async fn fail_outbox(
    pool: &Pool,
    message: Uuid,
    token: Uuid,
    error_code: &str,
    backoff: Duration,
) -> Result<OutboxAnswer, StoreError> {
    let setback = Setback { error_code: Some(error_code.to_owned()), failed: true, after: backoff, dead_reason: None };
    store::set_back_outbox(pool, message, Some(token), &setback).await
}

/// Makes claimed entries ready again without counting their claims, and returns how many of them this token held.
pub async fn release_outbox(pool: &Pool, token: Uuid, untouched: &[Uuid]) -> Result<u64, StoreError> {
    let setback = Setback { error_code: None, failed: false, after: Duration::ZERO, dead_reason: None };
    let mut released = 0;
    for message in untouched {
        let answer = store::set_back_outbox(pool, *message, Some(token), &setback).await?;
        released += u64::from(answer == OutboxAnswer::Applied);
    }
    Ok(released)
}

pub async fn publish_wakeup(pool: &Pool, message: Uuid, job: Uuid) -> Result<PublishedWakeup, StoreError> {
    Ok(store::publish_wakeups(pool, &[(message, job)]).await?.pop().unwrap_or(PublishedWakeup::NothingToWake))
}

pub async fn hint_wakeup(pool: &Pool, destination: Uuid) -> Result<(), StoreError> {
    store::send_hint(pool, store::WORKER_HINTS, &destination.to_string()).await
}

pub async fn sweep(pool: &Pool, older_than: Duration, most: u16) -> Result<Vec<Swept>, StoreError> {
    Ok(store::sweep(pool, older_than, most, false).await?.into_iter().flatten().collect())
}

pub async fn append_evidence(
    pool: &Pool,
    job: Uuid,
    attempt: Uuid,
    observed_by: &str,
    evidence: &Evidence,
) -> Result<Write<i64>, StoreError> {
    store::append_evidence(pool, JobId(job), AttemptId(attempt), observed_by, evidence).await
}

pub async fn finish_failed(
    pool: &Pool,
    job: Uuid,
    attempt: Uuid,
    reason: FailureReason,
    cause: &str,
) -> Result<Write<()>, StoreError> {
    store::finish_failed(pool, JobId(job), AttemptId(attempt), reason, cause).await
}

pub async fn finish_stopped(pool: &Pool, job: Uuid, attempt: Uuid, during: &str) -> Result<Write<()>, StoreError> {
    store::finish_stopped(pool, JobId(job), AttemptId(attempt), during).await
}

pub async fn intend_publish(pool: &Pool, job: Uuid, attempt: Uuid, form: PublishForm) -> Result<Write<()>, StoreError> {
    store::intend_publish(pool, JobId(job), AttemptId(attempt), form).await
}

pub async fn renew(pool: &Pool, job: Uuid, attempt: Uuid, lease: Duration) -> Result<Write<()>, StoreError> {
    store::renew(pool, JobId(job), AttemptId(attempt), lease).await
}

pub async fn agreement_in_force(
    pool: &Pool,
    tenant: Uuid,
    destination: Uuid,
) -> Result<Option<AgreementInForce>, StoreError> {
    store::agreement_in_force(pool, TenantId(tenant), DestinationId(destination)).await
}

pub async fn pause_destination(pool: &Pool, destination: Uuid, job: Uuid) -> Result<Pausing, StoreError> {
    store::pause_destination(pool, DestinationId(destination), JobId(job)).await
}

pub async fn resume_destination(
    pool: &Pool,
    tenant: Uuid,
    destination: Uuid,
    resumed_by: &str,
) -> Result<Option<Resumed>, StoreError> {
    store::resume_destination(pool, TenantId(tenant), DestinationId(destination), resumed_by).await
}

pub async fn take_probe(pool: &Pool, destination: Uuid, job: Uuid, hold: Duration) -> Result<bool, StoreError> {
    store::take_probe(pool, DestinationId(destination), JobId(job), hold).await
}

pub async fn attempt_on_record(pool: &Pool, job: Uuid, attempt: Uuid) -> Result<Option<AttemptOnRecord>, StoreError> {
    store::attempt_on_record(pool, JobId(job), AttemptId(attempt)).await
}

pub async fn cancellations_of(pool: &Pool, tenant: Uuid, job: Uuid) -> Result<Vec<RecordedCancellation>, StoreError> {
    store::cancellations_of(pool, TenantId(tenant), JobId(job)).await
}

pub async fn edits_of(pool: &Pool, tenant: Uuid, job: Uuid) -> Result<Vec<RecordedEdit>, StoreError> {
    store::edits_of(pool, TenantId(tenant), JobId(job)).await
}

pub async fn key_history(pool: &Pool, job: Uuid, attempt: Uuid) -> Result<KeyHistory, StoreError> {
    store::key_history(pool, JobId(job), AttemptId(attempt)).await
}

pub async fn key_history_at(
    pool: &Pool,
    job: Uuid,
    attempt: Uuid,
    place: FinalPlace<'_>,
) -> Result<KeyHistory, StoreError> {
    store::key_history_at(pool, JobId(job), AttemptId(attempt), place).await
}

pub async fn find_tenant_job(pool: &Pool, tenant: Uuid, job: Uuid) -> Result<Option<Job>, StoreError> {
    store::find_tenant_job(pool, TenantId(tenant), JobId(job)).await
}

pub async fn find_look(pool: &Pool, job: Uuid, attempt: Uuid) -> Result<LaterLooks, StoreError> {
    store::find_look(pool, JobId(job), AttemptId(attempt)).await
}

pub async fn request_look(
    pool: &Pool,
    tenant: Uuid,
    job: Uuid,
    attempt: Uuid,
    requested_by: &str,
) -> Result<bool, StoreError> {
    store::request_look(pool, TenantId(tenant), JobId(job), AttemptId(attempt), requested_by).await
}

pub async fn open_attempts(pool: &Pool, tenant: Uuid, original: Uuid) -> Result<Vec<OpenAttempt>, StoreError> {
    store::open_attempts(pool, TenantId(tenant), JobId(original)).await
}

pub async fn give_back_look(pool: &Pool, job: Uuid, attempt: Uuid, token: Uuid) -> Result<bool, StoreError> {
    store::give_back_look(pool, JobId(job), AttemptId(attempt), token).await
}

pub async fn wake_waiting(pool: &Pool, tenant: Uuid, destination: Uuid) -> Result<Option<i64>, StoreError> {
    store::wake_waiting(pool, TenantId(tenant), DestinationId(destination)).await
}
