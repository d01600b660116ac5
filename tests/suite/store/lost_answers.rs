//! A statement commits, but the database's reply is lost. The store then reads the row to learn what happened.

use serde_json::json;
use waybill_rules::ids::{AttemptId, JobId};
use waybill_rules::job::evidence::{Evidence, PublishForm, Receipt};
use waybill_rules::job::status::{CancellationOutcome, EventKind, Role, Status};
use waybill_store::{
    self as store, Authorization, Cancellation, Creation, DeliveryOutcome, Finish, Released, StoreError, Write,
};
use waybill_tests::proxy::{Fault, Moment};
use waybill_tests::{Attempt, Proxy, SeededDatabase};

#[tokio::test]
async fn lst_01_each_write_of_an_attempt_is_recognized_as_committed_after_its_reply_is_lost() -> anyhow::Result<()> {
    use EventKind::{Claimed, DeliveryAuthorized, Finished, PublishIntended};
    let db = SeededDatabase::new().await?;
    let line = Proxy::before(&db.database)?;
    let worker = line.store(&db.database, Role::Worker).await?;
    let job = db.queued().await?;

    let struck = line.at("claim", Fault::cut(Moment::After));
    let claim = SeededDatabase::claim(job, 1);
    let of = Attempt { job, attempt: claim.attempt };
    let claimed = store::claim(&worker, claim, None).await?.written().expect("it finds its claim");
    assert_eq!((claimed.attempt, claimed.attempt_count), (of.attempt, 1));
    assert_eq!(claimed.scope, json!({ "region": "emea" }));
    assert!(struck.has_happened(), "the answer was lost");

    let struck = line.at("authorize_delivery", Fault::cut(Moment::After));
    assert_eq!(
        store::authorize_delivery(&worker, SeededDatabase::delivery(of), None).await?,
        Authorization::Authorized
    );
    assert!(struck.has_happened());

    let struck = line.at("intend_publish", Fault::cut(Moment::After));
    assert!(store::intend_publish(&worker, JobId(job), AttemptId(of.attempt), PublishForm::Link).await?.is_written());
    assert!(struck.has_happened());

    let struck = line.at("finish_delivery", Fault::cut(Moment::After));
    let finish = Finish {
        job,
        attempt: of.attempt,
        outcome: DeliveryOutcome::Completed,
        proof: json!({}),
        look_after: std::time::Duration::from_secs(1),
        acknowledgment_within: None,
    };
    assert!(store::finish_delivery(&worker, finish, None).await?.is_written());
    assert!(struck.has_happened());

    assert_eq!(db.kinds(job).await?, [Claimed, DeliveryAuthorized, PublishIntended, Finished], "each once");
    Ok(())
}

#[tokio::test]
async fn lst_01_a_release_is_recognized_by_its_event_after_its_reply_is_lost() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let line = Proxy::before(&db.database)?;
    let worker = line.store(&db.database, Role::Worker).await?;
    let of = db.running().await?;
    let struck = line.at("release", Fault::cut(Moment::After));
    assert_eq!(store::release(&worker, SeededDatabase::release(of), true).await?, Write::Written(Released::Queued));
    assert!(struck.has_happened());

    let stopping = db.running().await?;
    db.cancel(stopping.job).await?;
    let struck = line.at("finish_stopped", Fault::cut(Moment::After));
    assert!(
        store::finish_stopped(&worker, JobId(stopping.job), AttemptId(stopping.attempt), "building")
            .await?
            .is_written()
    );
    assert!(struck.has_happened());
    Ok(())
}

#[tokio::test]
async fn lst_03_if_the_row_cannot_be_read_either_the_write_is_reported_as_maybe_committed() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let line = Proxy::before(&db.database)?;
    let worker = line.store(&db.database, Role::Worker).await?;
    let job = db.queued().await?;
    let struck = line.at("claim", Fault::cut(Moment::After).then_refusing());
    let error = store::claim(&worker, SeededDatabase::claim(job, 1), None).await.unwrap_err();
    assert!(struck.has_happened() && matches!(error, StoreError::MaybeCommitted { .. }), "{error:?}");
    assert_eq!(db.status(job).await?, Status::Running, "it had committed; recovery takes it from here");
    let again = store::claim(&db.worker, SeededDatabase::claim(job, 1), None).await?;
    assert!(!again.is_written(), "the redelivered message does nothing");
    Ok(())
}

#[tokio::test]
async fn lst_04_a_fence_is_never_granted_twice() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let of = db.intended().await?;
    let line = Proxy::before(&db.database)?;
    let worker = line.store(&db.database, Role::Worker).await?;
    assert!(
        !store::intend_publish(&worker, JobId(of.job), AttemptId(of.attempt), PublishForm::Link).await?.is_written()
    );
    Ok(())
}

#[tokio::test]
async fn lst_01_creation_and_cancellation_report_the_true_result_after_a_lost_reply() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let line = Proxy::before(&db.database)?;
    let api = line.store(&db.database, Role::Api).await?;
    let job = db.new_job();
    let struck = line.at("create", Fault::cut(Moment::After));
    assert_eq!(store::create(&api, job.clone(), store::CreationDetails::default()).await?, Creation::Created);
    assert!(struck.has_happened());
    assert_eq!(db.wakeups(job.id).await?, 1);

    // Here the lost reply is to a statement inside an uncommitted transaction. Nothing is recorded, and the operator is told
    // to try again with the same id.
    let request = db.cancellation(job.id);
    let struck = line.at("request_cancellation", Fault::cut(Moment::After));
    assert_eq!(store::request_cancellation(&api, request.clone()).await?, Cancellation::Busy);
    assert!(struck.has_happened());
    assert_eq!(db.status(job.id).await?, Status::Queued);
    match store::request_cancellation(&api, request).await? {
        Cancellation::Recorded(recorded) => assert_eq!(recorded.outcome, CancellationOutcome::CanceledWhileQueued),
        other => panic!("{other:?}"),
    }
    Ok(())
}

#[tokio::test]
async fn lst_05_appending_evidence_is_reported_as_maybe_committed_after_a_lost_reply() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let of = db.delivering().await?;
    let line = Proxy::before(&db.database)?;
    let worker = line.store(&db.database, Role::Worker).await?;
    let struck = line.at("append_evidence", Fault::cut(Moment::After));
    let receipt = Evidence::Receipt(Receipt::default());
    let error =
        store::append_evidence(&worker, JobId(of.job), AttemptId(of.attempt), "worker-1", &receipt).await.unwrap_err();
    assert!(struck.has_happened() && matches!(error, StoreError::MaybeCommitted { .. }), "{error:?}");
    assert!(
        store::append_evidence(&worker, JobId(of.job), AttemptId(of.attempt), "worker-1", &receipt).await?.is_written()
    );
    Ok(())
}
