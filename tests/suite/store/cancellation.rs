use std::time::Duration;

use anyhow::Context;
use serde_json::json;
use uuid::Uuid;
use waybill_rules::ids::{AttemptId, JobId, TenantId};
use waybill_rules::job::status::{CancellationOutcome as Outcome, FailureReason, Role, Status};
use waybill_store::{self as store, Cancellation, CancellationRequest, DeliveryOutcome, Write};
use waybill_tests::SeededDatabase;

#[tokio::test]
async fn can_01_canceling_gives_the_right_outcome_for_each_status_and_records_the_state_that_it_found()
-> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let rejected = db.queued().await?;
    store::reject(&db.worker, rejected, 1, json!({})).await?.written().context("rejected")?;
    let canceled = db.queued().await?;
    db.cancel(canceled).await?;
    let stopping = db.running().await?.job;
    db.cancel(stopping).await?;
    let stopped = db.running().await?;
    db.cancel(stopped.job).await?;
    store::finish_stopped(&db.worker, JobId(stopped.job), AttemptId(stopped.attempt), "building")
        .await?
        .written()
        .context("stopped")?;

    let failed = db.ended(DeliveryOutcome::Failed(FailureReason::NotDelivered)).await?.job;
    for (job, found, outcome) in [
        (db.queued().await?, Status::Queued, Outcome::CanceledWhileQueued),
        (db.running().await?.job, Status::Running, Outcome::StopRequested),
        (stopping, Status::Running, Outcome::StopAlreadyRequested),
        (canceled, Status::Canceled, Outcome::AlreadyCanceled),
        (rejected, Status::Rejected, Outcome::AlreadyEnded),
        (stopped.job, Status::Stopped, Outcome::AlreadyEnded),
        (failed, Status::Failed, Outcome::AlreadyEnded),
        (db.delivering().await?.job, Status::Delivering, Outcome::TooLate),
        (db.ended(DeliveryOutcome::Completed).await?.job, Status::Completed, Outcome::TooLate),
        (db.ended(DeliveryOutcome::OutcomeUnknown).await?.job, Status::OutcomeUnknown, Outcome::TooLate),
    ] {
        let before = store::find_job(&db.worker, job).await?.context("the job")?;
        let answer = db.cancel(job).await?;
        assert_eq!((answer.found_status, answer.outcome), (found, outcome));
        assert_eq!(answer.found_attempt, before.attempt);
        assert_eq!(answer.found_attempt_count, before.attempt_count);
        assert_eq!(answer.found_delivery_authorized_at, before.delivery_authorized_at);
        let after = store::find_job(&db.worker, job).await?.context("the job")?;
        match outcome {
            Outcome::CanceledWhileQueued => {
                assert_eq!(after.status, Status::Canceled);
                let by = format!("SELECT count(*) FROM export_jobs WHERE cancellation_request_id = '{}'", answer.id);
                assert_eq!(db.count(&by).await?, 1);
            }
            Outcome::StopRequested => {
                assert_eq!((after.status, after.stop_request), (Status::Running, Some(answer.id)));
            }
            Outcome::StopAlreadyRequested | Outcome::AlreadyCanceled | Outcome::AlreadyEnded | Outcome::TooLate => {
                assert_eq!(after, before, "{outcome} changes nothing");
            }
        }
        let stored = store::cancellations_of(&db.api, TenantId(db.tenant), JobId(job)).await?;
        assert_eq!(stored.last(), Some(&answer));
    }
    Ok(())
}

#[tokio::test]
async fn can_02_the_same_cancellation_sent_twice_is_recorded_once_and_gets_the_same_response() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let job = db.queued().await?;
    let request = db.cancellation(job);
    let again = CancellationRequest { reason: Some("other words".to_owned()), ..request.clone() };
    let (first, second) = tokio::join!(
        store::request_cancellation(&db.api, request.clone()),
        store::request_cancellation(&db.api, again)
    );
    let (first, second) = (first?, second?);
    assert_eq!(first, second, "also when they come at once");
    assert!(matches!(first, Cancellation::Recorded(ref recorded) if recorded.outcome == Outcome::CanceledWhileQueued));
    assert_eq!(db.count("SELECT count(*) FROM cancellation_requests").await?, 1);
    Ok(())
}

#[tokio::test]
async fn can_02_a_request_id_is_bound_to_its_job_and_operator() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let request = db.cancellation(db.queued().await?);
    assert!(matches!(store::request_cancellation(&db.api, request.clone()).await?, Cancellation::Recorded(_)));
    let other_job = CancellationRequest { job: db.queued().await?, ..request.clone() };
    assert_eq!(store::request_cancellation(&db.api, other_job.clone()).await?, Cancellation::RequestIdReused);
    assert_eq!(db.status(other_job.job).await?, Status::Queued);
    let other_person = CancellationRequest { requested_by: "paul".to_owned(), ..request.clone() };
    assert_eq!(store::request_cancellation(&db.api, other_person).await?, Cancellation::RequestIdReused);

    let tenant = Uuid::new_v4();
    let destination = db.destination(tenant, json!({})).await?;
    let job = db.create(&store::NewJob { tenant, destination, ..db.new_job() }).await?;
    let elsewhere = CancellationRequest { tenant, job, ..request };
    assert!(matches!(store::request_cancellation(&db.api, elsewhere).await?, Cancellation::Recorded(_)));
    Ok(())
}

#[tokio::test]
async fn can_02_a_request_id_used_concurrently_for_another_job_is_refused_as_reused() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let (one, other) = (db.queued().await?, db.queued().await?);
    let request = db.cancellation(one);
    let held = db
        .hold(
            Role::Api,
            &format!(
                "INSERT INTO cancellation_requests (tenant_id, id, job_id, requested_by, outcome, found_status, found_attempt_count)
                 VALUES ('{}', '{}', '{other}', 'olga', 'CanceledWhileQueued', 'Queued', 0)",
                db.tenant, request.id
            ),
        )
        .await?;
    let answer = tokio::spawn({
        let pool = db.api.clone();
        async move { store::request_cancellation(&pool, request).await }
    });
    db.blocked_by(held.pid).await?;
    held.commit().await?;
    assert_eq!(answer.await??, Cancellation::RequestIdReused);
    assert_eq!(db.status(one).await?, Status::Queued, "its cancellation was rolled back");
    Ok(())
}

#[tokio::test]
async fn can_03_a_missing_job_and_another_tenants_look_the_same() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let job = db.queued().await?;
    let foreign = CancellationRequest { tenant: Uuid::new_v4(), ..db.cancellation(job) };
    assert_eq!(store::request_cancellation(&db.api, foreign).await?, Cancellation::NotFound);
    let missing = db.cancellation(Uuid::new_v4());
    assert_eq!(store::request_cancellation(&db.api, missing).await?, Cancellation::NotFound);
    assert_eq!(db.count("SELECT count(*) FROM cancellation_requests").await?, 0);
    assert_eq!(db.status(job).await?, Status::Queued);
    Ok(())
}

#[tokio::test]
async fn can_04_lock_wait_is_busy() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let job = db.queued().await?;
    let held = db.hold(Role::Worker, &format!("SELECT 1 FROM export_jobs WHERE id = '{job}' FOR UPDATE")).await?;
    let request = CancellationRequest { lock_timeout: Duration::from_millis(50), ..db.cancellation(job) };
    assert_eq!(store::request_cancellation(&db.api, request.clone()).await?, Cancellation::Busy);
    assert_eq!(db.count("SELECT count(*) FROM cancellation_requests").await?, 0);
    held.roll_back().await?;
    assert!(matches!(store::request_cancellation(&db.api, request).await?, Cancellation::Recorded(_)));
    Ok(())
}

#[tokio::test]
async fn can_05_a_cancellation_locks_the_job_so_that_a_claim_waits_for_it() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let job = db.queued().await?;
    let request = db.cancellation(job);
    // An uncommitted request with the same id pauses the cancellation: it locks the job's row, and then waits on the unique key.
    let held = db
        .hold(
            Role::Api,
            &format!(
                "INSERT INTO cancellation_requests (tenant_id, id, job_id, requested_by, outcome, found_status, found_attempt_count)
                 VALUES ('{}', '{}', '{job}', 'holder', 'TooLate', 'Completed', 0)",
                db.tenant, request.id
            ),
        )
        .await?;
    let cancellation = tokio::spawn({
        let pool = db.api.clone();
        async move { store::request_cancellation(&pool, request).await }
    });
    let canceling = db.blocked_by(held.pid).await?;
    let claim = tokio::spawn({
        let (pool, claim) = (db.worker.clone(), SeededDatabase::claim(job, 1));
        async move { store::claim(&pool, claim, None).await }
    });
    db.blocked_by(canceling).await?;
    held.roll_back().await?;
    assert!(matches!(cancellation.await??, Cancellation::Recorded(_)));
    assert!(matches!(claim.await??, Write::Refused(found) if found.status == Status::Canceled), "and sees its result");
    Ok(())
}

#[tokio::test]
async fn can_06_the_watcher_sees_a_stop_request_of_a_running_attempt() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let (stopping, other) = (db.running().await?, db.running().await?);
    let attempts = [stopping.attempt, other.attempt];
    assert!(store::watch_stop(&db.worker, &attempts).await?.is_empty());
    db.cancel(stopping.job).await?;
    assert_eq!(store::watch_stop(&db.worker, &attempts).await?, [stopping.attempt]);
    assert!(
        store::finish_stopped(&db.worker, JobId(stopping.job), AttemptId(stopping.attempt), "the build")
            .await?
            .is_written()
    );
    assert!(store::watch_stop(&db.worker, &attempts).await?.is_empty(), "it has stopped");
    Ok(())
}

#[tokio::test]
async fn rcv_09_a_cancellation_after_a_requeue_reports_the_earlier_attempts() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let of = db.running().await?;
    db.expire(of).await?;
    db.run(Role::Recovery, &SeededDatabase::takeover(of)).await?;
    let answer = db.cancel(of.job).await?;
    assert_eq!((answer.outcome, answer.found_attempt_count), (Outcome::CanceledWhileQueued, 1));
    assert_eq!(answer.found_attempt, None);
    Ok(())
}
