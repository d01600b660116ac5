use std::time::Duration;

use anyhow::Context;
use serde_json::json;
use waybill_rules::ids::{AttemptId, JobId};
use waybill_rules::job::status::{EventKind, FailureReason, Role, Status};
use waybill_store::{self as store, DeliveryOutcome, Finish};
use waybill_tests::SeededDatabase;

#[tokio::test]
async fn can_09_stopped_is_written_only_with_a_recorded_stop_request() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let of = db.running().await?;
    assert!(!store::finish_stopped(&db.worker, JobId(of.job), AttemptId(of.attempt), "building").await?.is_written());
    assert_eq!(db.status(of.job).await?, Status::Running);
    db.cancel(of.job).await?;
    assert!(store::finish_stopped(&db.worker, JobId(of.job), AttemptId(of.attempt), "building").await?.is_written());
    let events = store::events_of(&db.worker, of.job).await?;
    assert_eq!(events.last().context("the event")?.detail, Some(json!({ "during": "building" })));
    Ok(())
}

#[tokio::test]
async fn rec_03_a_build_that_failed_ends_with_its_code_and_cause() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let of = db.running().await?;
    let failed = store::finish_failed(
        &db.worker,
        JobId(of.job),
        AttemptId(of.attempt),
        FailureReason::BuildFailed,
        "out of memory",
    );
    assert!(failed.await?.is_written());
    let found = db.found(of.job).await?;
    assert_eq!((found.status, found.failure_reason), (Status::Failed, Some(FailureReason::BuildFailed)));
    let events = store::events_of(&db.worker, of.job).await?;
    assert_eq!(
        events.last().context("the event")?.detail,
        Some(json!({ "reason": "BuildFailed", "cause": "out of memory" }))
    );
    Ok(())
}

#[tokio::test]
async fn rec_02_an_unknown_outcome_gets_a_later_check() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    for outcome in [
        DeliveryOutcome::Completed,
        DeliveryOutcome::Failed(FailureReason::NotDelivered),
        DeliveryOutcome::OutcomeUnknown,
    ] {
        let of = db.ended(outcome).await?;
        let looks = format!("SELECT count(*) FROM looks WHERE job_id = '{}' AND purpose = 'outcome'", of.job);
        let expected = i64::from(outcome == DeliveryOutcome::OutcomeUnknown);
        assert_eq!(db.count(&looks).await?, expected, "{outcome:?}");
        assert_eq!(db.kinds(of.job).await?.last(), Some(&EventKind::Finished));
        assert_eq!(db.status(of.job).await?, outcome.status());
    }
    Ok(())
}

#[tokio::test]
async fn rec_04_a_completed_job_still_gets_checks_for_its_acknowledgment() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let of = db.intended().await?;
    let finish = Finish {
        job: of.job,
        attempt: of.attempt,
        outcome: DeliveryOutcome::Completed,
        proof: json!({}),
        look_after: Duration::from_secs(60),
        acknowledgment_within: Some(Duration::from_secs(86_400)),
    };
    assert!(store::finish_delivery(&db.worker, finish, None).await?.is_written());
    let looks = "SELECT count(*) FROM looks WHERE purpose = 'acknowledgment' AND until > clock_timestamp() + interval '23 hours'";
    assert_eq!(db.count(looks).await?, 1);
    Ok(())
}

#[tokio::test]
async fn a_contradiction_is_announced_only_against_the_outcome_that_was_judged() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let job = db.ended(DeliveryOutcome::Failed(FailureReason::NotDelivered)).await?.job;
    let reconciler = db.pool(Role::Reconciler).await?;
    for (judged, announced) in [(Status::Completed, 0), (Status::Failed, 1)] {
        store::events::announce_contradiction(&reconciler, (job, judged), "refused", false, true).await?;
        assert_eq!(db.count("SELECT count(*) FROM events WHERE type = 'job.contradicted'").await?, announced);
    }
    Ok(())
}
