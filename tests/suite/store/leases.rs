use std::time::Duration;

use anyhow::Context;
use futures::future::join_all;
use uuid::Uuid;
use waybill_rules::ids::{AttemptId, JobId};
use waybill_rules::job::status::{EventKind, FailureReason, Role, Status};
use waybill_store::{self as store, DeliveryOutcome, Release, Released, StoreError, Write};
use waybill_tests::proxy::{Fault, Moment};
use waybill_tests::seeded_database::{LEASE, MAX_ATTEMPTS};
use waybill_tests::sftp_server::Gate;
use waybill_tests::{Attempt, Proxy, SeededDatabase, wait};

#[tokio::test]
async fn lse_04_a_renewal_that_updates_no_row_reports_why() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let of = db.running().await?;
    assert!(store::renew(&db.worker, JobId(of.job), AttemptId(of.attempt), LEASE).await?.is_written());
    assert!(
        matches!(store::renew(&db.worker, JobId(of.job), AttemptId(Uuid::new_v4()), LEASE).await?, Write::Refused(found) if found.is(Status::Running, of.attempt))
    );
    assert_eq!(store::renew(&db.worker, JobId(Uuid::new_v4()), AttemptId(of.attempt), LEASE).await?, Write::Absent);
    Ok(())
}

#[tokio::test]
async fn lse_04_a_renewal_without_a_database_is_an_error_and_not_a_lost_lease() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let of = db.running().await?;
    db.worker.close().await;
    let error = store::renew(&db.worker, JobId(of.job), AttemptId(of.attempt), LEASE).await.unwrap_err();
    assert!(matches!(error, store::StoreError::NeverSent { .. }), "{error:?}");
    Ok(())
}

/// This simulates a power loss at the database's machine: the connections stay open, and no reply ever comes.
#[tokio::test]
async fn lse_04_renewals_that_are_never_answered_are_errors_and_keep_no_connection() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let of = db.running().await?;
    let mut line = Proxy::before(&db.database)?;
    line.statement_timeout = Duration::from_secs(1);
    let pool = line.store(&db.database, Role::Worker).await?;
    // As many as the pool has connections.
    let renewals = (0..8).map(|_| {
        let _struck = line.at("renew", Fault::hold(Moment::After, Gate::default()));
        store::renew(&pool, JobId(of.job), AttemptId(of.attempt), LEASE)
    });
    let renewals = tokio::time::timeout(wait::BOUND, join_all(renewals)).await.context("they wait for ever")?;
    for renewal in renewals {
        assert!(matches!(renewal, Err(StoreError::MaybeCommitted { .. })), "{renewal:?}");
    }
    assert!(store::renew(&pool, JobId(of.job), AttemptId(of.attempt), LEASE).await?.is_written());
    Ok(())
}

#[tokio::test]
async fn lse_06_an_expired_lease_is_renewed_until_a_takeover_commits() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    for of in [db.running().await?, db.delivering().await?] {
        db.expire(of).await?;
        assert!(store::renew(&db.worker, JobId(of.job), AttemptId(of.attempt), LEASE).await?.is_written());
        assert_eq!(db.run(Role::Recovery, &SeededDatabase::takeover(of)).await?, 0, "its lease is current again");

        db.expire(of).await?;
        let takeover = db.hold(Role::Recovery, &SeededDatabase::takeover(of)).await?;
        let renewed = tokio::spawn({
            let pool = db.worker.clone();
            async move { store::renew(&pool, JobId(of.job), AttemptId(of.attempt), LEASE).await }
        });
        db.blocked_by(takeover.pid).await?;
        takeover.commit().await?;
        assert!(!renewed.await??.is_written(), "a takeover ends it");
    }
    Ok(())
}

#[tokio::test]
async fn lse_07_a_renewal_after_the_scan_prevents_the_takeover() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let of = db.running().await?;
    db.expire(of).await?;
    assert!(store::renew(&db.worker, JobId(of.job), AttemptId(of.attempt), LEASE).await?.is_written());
    assert_eq!(db.run(Role::Recovery, &SeededDatabase::takeover(of)).await?, 0);
    Ok(())
}

#[tokio::test]
async fn lse_08_released_work_is_queued_with_its_event_and_a_later_wake_up() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let of = db.running().await?;
    assert_eq!(store::release(&db.worker, SeededDatabase::release(of), true).await?, Write::Written(Released::Queued));
    let found = db.found(of.job).await?;
    assert_eq!((found.status, found.attempt, found.attempt_count), (Status::Queued, None, 1), "the attempt counts");
    assert_eq!(db.kinds(of.job).await?, [EventKind::Claimed, EventKind::ReleasedByWorker]);
    assert_eq!(db.wakeups(of.job).await?, 2);
    let later = "SELECT count(*) FROM outbox_claims WHERE ready_at BETWEEN clock_timestamp() + interval '4 minutes'
                 AND clock_timestamp() + interval '5 minutes'";
    assert_eq!(db.count(later).await?, 1, "ready after the backoff");
    assert!(!store::release(&db.worker, SeededDatabase::release(of), true).await?.is_written(), "once");
    Ok(())
}

#[tokio::test]
async fn lse_08_releasing_a_job_at_the_attempt_limit_ends_it_as_attempts_exhausted() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let job = db.queued().await?;
    for turn in 1..=MAX_ATTEMPTS {
        let attempt = db.claimed(job).await?.attempt;
        let released =
            store::release(&db.worker, SeededDatabase::release(Attempt { job, attempt }), true).await?.written();
        let expected = if turn < MAX_ATTEMPTS { Released::Queued } else { Released::AttemptsExhausted };
        assert_eq!(released, Some(expected), "turn {turn}");
    }
    let found = db.found(job).await?;
    assert_eq!((found.status, found.failure_reason), (Status::Failed, Some(FailureReason::AttemptsExhausted)));
    assert!(found.attempt.is_some(), "a terminal state keeps the attempt for audit");
    assert_eq!(db.kinds(job).await?.last(), Some(&EventKind::AttemptsExhausted));
    assert_eq!(db.wakeups(job).await?, i64::from(MAX_ATTEMPTS), "the last release wakes nobody");
    Ok(())
}

#[tokio::test]
async fn lse_08_releasing_a_job_with_a_stop_request_ends_it_as_stopped() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let of = db.running().await?;
    db.cancel(of.job).await?;
    assert_eq!(store::release(&db.worker, SeededDatabase::release(of), true).await?, Write::Written(Released::Stopped));
    assert_eq!(db.kinds(of.job).await?, [EventKind::Claimed, EventKind::Stopped]);

    let capped = db.running().await?;
    db.cancel(capped.job).await?;
    let at_cap = Release { max_attempts: 1, ..SeededDatabase::release(capped) };
    assert_eq!(store::release(&db.worker, at_cap, true).await?, Write::Written(Released::Stopped), "also at the cap");
    Ok(())
}

#[tokio::test]
async fn lse_08_past_cutoff_two_nothing_is_released() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let of = db.delivering().await?;
    assert!(
        matches!(store::release(&db.worker, SeededDatabase::release(of), true).await?, Write::Refused(found) if found.status == Status::Delivering)
    );
    Ok(())
}

#[tokio::test]
async fn lse_05_after_a_job_has_ended_a_renewal_is_refused() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let of = db.ended(DeliveryOutcome::Completed).await?;
    assert!(
        matches!(store::renew(&db.worker, JobId(of.job), AttemptId(of.attempt), LEASE).await?, Write::Refused(found) if found.is(Status::Completed, of.attempt))
    );
    Ok(())
}

#[tokio::test]
async fn lst_04_if_the_connection_is_cut_before_a_write_commits_the_row_shows_that_it_failed() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let job = db.queued().await?;
    let claim = SeededDatabase::claim(job, 1);
    let held = db.hold_event(Attempt { job, attempt: claim.attempt }, EventKind::Claimed).await?;
    let claimed = tokio::spawn({
        let pool = db.worker.clone();
        async move { store::claim(&pool, claim, None).await }
    });
    let claiming = db.blocked_by(held.pid).await?;
    sqlx::query("SELECT pg_terminate_backend($1)").bind(claiming).execute(&db.database.admin().await?).await?;
    let answer = claimed.await??;
    assert!(matches!(&answer, Write::Refused(found) if found.status == Status::Queued), "{answer:?}");
    held.roll_back().await?;
    db.claimed(job).await.context("the pool goes on")?;
    Ok(())
}

#[tokio::test]
async fn ops_02_a_write_continues_after_its_caller_is_canceled() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let of = db.running().await?;
    let held = db.hold_event(of, EventKind::ReleasedByWorker).await?;
    let released = tokio::spawn({
        let (pool, release) = (db.worker.clone(), SeededDatabase::release(of));
        async move { store::release(&pool, release, true).await }
    });
    db.blocked_by(held.pid).await?;
    released.abort();
    assert!(released.await.unwrap_err().is_cancelled());
    assert!(db.worker.is_writing());
    held.roll_back().await?;
    db.worker.close().await;
    let found = store::found(&db.api, of.job).await?.context("the job")?;
    assert_eq!(found.status, Status::Queued, "closing the pool waited for it");
    Ok(())
}
