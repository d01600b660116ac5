use anyhow::Context;
use waybill_rules::ids::{AttemptId, JobId};
use waybill_rules::job::evidence::Evidence;
use waybill_rules::job::facts::{Found, Listing};
use waybill_rules::job::status::{EventKind, Role, Status};
use waybill_store::{self as store, DeliveryOutcome, Write};
use waybill_tests::SeededDatabase;

#[tokio::test]
async fn fen_02_the_publish_fence_commits_once_and_records_the_form_of_the_publish() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let of = db.delivering().await?;
    assert!(db.intend(of).await?.is_written());
    assert!(
        matches!(db.intend(of).await?, Write::Refused(found) if found.publish_intended),
        "a second call gets no second leave to publish"
    );
    let events = store::events_of(&db.worker, of.job).await?;
    let event = events.last().context("the fence's event")?;
    assert_eq!(event.kind, EventKind::PublishIntended);
    assert_eq!(event.detail, Some(serde_json::json!({ "form": "rename" })));
    Ok(())
}

#[tokio::test]
async fn fen_02_without_cutoff_two_there_is_no_fence() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let of = db.running().await?;
    assert!(matches!(db.intend(of).await?, Write::Refused(found) if found.status == Status::Running));
    Ok(())
}

#[tokio::test]
async fn fen_01_fen_02_a_fence_waits_for_a_takeover_and_writes_nothing() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let of = db.delivering().await?;
    db.expire(of).await?;
    let takeover = db.hold(Role::Recovery, &SeededDatabase::takeover(of)).await?;
    let fence = tokio::spawn({
        let pool = db.worker.clone();
        async move {
            store::intend_publish(
                &pool,
                JobId(of.job),
                AttemptId(of.attempt),
                waybill_rules::job::evidence::PublishForm::Link,
            )
            .await
        }
    });
    db.blocked_by(takeover.pid).await?;
    takeover.commit().await?;
    assert!(
        matches!(fence.await??, Write::Refused(found) if found.status == Status::OutcomeUnknown && !found.publish_intended)
    );
    assert!(!db.kinds(of.job).await?.contains(&EventKind::PublishIntended), "so nothing will be published");
    Ok(())
}

#[tokio::test]
async fn fen_02_a_takeover_waits_for_a_fence_and_then_sees_it() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let of = db.delivering().await?;
    db.expire(of).await?;
    let held = db.hold_event(of, EventKind::PublishIntended).await?;
    let fence = tokio::spawn({
        let pool = db.worker.clone();
        async move {
            store::intend_publish(
                &pool,
                JobId(of.job),
                AttemptId(of.attempt),
                waybill_rules::job::evidence::PublishForm::Link,
            )
            .await
        }
    });
    let fencing = db.blocked_by(held.pid).await?;
    let mut recovery = db.login(Role::Recovery).await?;
    let takeover = tokio::spawn(async move {
        let seen: Option<bool> = sqlx::query_scalar(sqlx::AssertSqlSafe(format!(
            "{} RETURNING publish_intended_at IS NOT NULL",
            SeededDatabase::takeover(of)
        )))
        .fetch_optional(&mut recovery)
        .await?;
        anyhow::Ok(seen)
    });
    db.blocked_by(fencing).await?;
    held.roll_back().await?;
    assert!(fence.await??.is_written());
    assert_eq!(takeover.await??, Some(true), "NotDelivered can no longer be concluded from an absent fence");
    assert_eq!(db.status(of.job).await?, Status::OutcomeUnknown);
    Ok(())
}

#[tokio::test]
async fn fen_03_a_worker_cannot_complete_a_job_without_the_publish_fence() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let of = db.delivering().await?;
    assert!(
        matches!(db.finish(of, DeliveryOutcome::Completed).await?, Write::Refused(found) if !found.publish_intended)
    );
    assert_eq!(db.status(of.job).await?, Status::Delivering);
    Ok(())
}

#[tokio::test]
async fn fen_10_the_temporary_name_is_recorded_before_the_fence_and_no_attempt_id_is_used_twice() -> anyhow::Result<()>
{
    let db = SeededDatabase::new().await?;
    let of = db.delivering().await?;
    let temporary = format!(".{}.part", of.attempt);
    let at = SeededDatabase::delivery(of).expected.name;
    let baseline = Evidence::Baseline {
        look: Listing { at, found: Found::Absent, sha256: None, hashed_by: None },
        temporary: Some(temporary.clone()),
        acknowledgments: None,
        reported: None,
        contract: None,
    };
    assert!(
        store::append_evidence(&db.worker, JobId(of.job), AttemptId(of.attempt), "worker-1", &baseline)
            .await?
            .is_written()
    );
    db.intend(of).await?.written().context("the fence")?;
    let events = store::events_of(&db.worker, of.job).await?;
    let place = |kind| events.iter().position(|event| event.kind == kind);
    assert!(place(EventKind::DeliveryEvidence) < place(EventKind::PublishIntended));
    let recorded = events.iter().find(|event| event.kind == EventKind::DeliveryEvidence).context("the baseline")?;
    assert_eq!(recorded.detail.as_ref().and_then(|detail| detail.get("temporary")), Some(&temporary.into()));

    let mut claim = SeededDatabase::claim(db.queued().await?, 1);
    claim.attempt = of.attempt;
    let refused = store::claim(&db.worker, claim, None).await.unwrap_err();
    assert_eq!(refused.constraint(), Some("uq_attempt_claimed"));
    Ok(())
}
