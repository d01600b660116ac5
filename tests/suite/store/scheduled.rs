//! Jobs for later, and which wake-ups come first.

use std::time::Duration;

use anyhow::Context;
use time::OffsetDateTime;
use uuid::Uuid;
use waybill_rules::job::status::Role;
use waybill_store::{self as store, Edit, NewJob, TermsEdit, Write};
use waybill_tests::SeededDatabase;

const PAGE: u32 = 100;
const LEASE: Duration = Duration::from_secs(30);

async fn now(db: &SeededDatabase) -> anyhow::Result<OffsetDateTime> {
    Ok(sqlx::query_scalar("SELECT clock_timestamp()").fetch_one(&db.database.admin().await?).await?)
}

fn edit(db: &SeededDatabase, job: Uuid, expected_version: i32, not_before: Option<OffsetDateTime>) -> TermsEdit {
    TermsEdit {
        tenant: db.tenant,
        job,
        expected_version,
        destination: db.destination,
        scope: serde_json::json!({ "region": "emea" }),
        not_before,
        edited_by: "olga".to_owned(),
    }
}

/// The jobs whose wake-ups a dispatcher gets now, in its order.
async fn dispatched(db: &SeededDatabase, most: u32) -> anyhow::Result<Vec<Uuid>> {
    let pool = db.pool(Role::Dispatcher).await?;
    let entries =
        store::claim_outbox(&pool, store::BROKER_CHANNEL, "dispatcher-1", Uuid::new_v4(), most, LEASE).await?;
    Ok(entries.into_iter().map(|entry| entry.job).collect())
}

#[tokio::test]
async fn cre_04_a_job_for_later_is_neither_claimed_nor_woken_nor_swept_before_its_time() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let later = now(&db).await? + Duration::from_secs(3_600);
    let job = db.create(&NewJob { not_before: Some(later), ..db.new_job() }).await?;
    let recovery = db.pool(Role::Recovery).await?;

    let refused = store::claim(&db.worker, SeededDatabase::claim(job, 1), None).await?;
    assert!(matches!(refused, Write::Refused(found) if !found.due && found.history_known && found.destination_enabled));
    assert_eq!(dispatched(&db, PAGE).await?, Vec::<Uuid>::new());
    assert_eq!(store::sweep(&recovery, Duration::from_secs(1), 500, false).await?, []);

    // The sweeper goes by the job's start time: it leaves the job alone even if its last wake-up was long ago.
    db.run(
        Role::Api,
        &format!("UPDATE export_jobs SET woken_at = clock_timestamp() - interval '1 day' WHERE id = '{job}'"),
    )
    .await?;
    assert_eq!(store::sweep(&recovery, Duration::from_secs(1), 500, false).await?, []);
    assert_eq!(db.wakeups(job).await?, 1);
    Ok(())
}

#[tokio::test]
async fn cre_04_moving_the_start_time_earlier_raises_the_version_and_wakes_the_job() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let start = now(&db).await?;
    let job = db.create(&NewJob { not_before: Some(start + Duration::from_secs(3_600)), ..db.new_job() }).await?;
    let edited = store::edit_terms(&db.api, edit(&db, job, 1, Some(start))).await?;
    assert_eq!(edited, Edit::Answered(Write::Written(2)), "another time is another version");
    assert!(
        !store::claim(&db.worker, SeededDatabase::claim(job, 1), None).await?.is_written(),
        "the old version claims nothing"
    );
    assert_eq!(dispatched(&db, PAGE).await?, [job]);
    db.claimed(job).await?;
    Ok(())
}

#[tokio::test]
async fn cre_04_a_postponed_job_is_woken_again_at_its_new_time() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let job = db.queued().await?;
    assert_eq!(dispatched(&db, PAGE).await?, [job]);
    let later = now(&db).await? + Duration::from_secs(3_600);
    assert_eq!(store::edit_terms(&db.api, edit(&db, job, 1, Some(later))).await?, Edit::Answered(Write::Written(2)));
    let refused = store::claim(&db.worker, SeededDatabase::claim(job, 2), None).await?;
    assert!(matches!(refused, Write::Refused(found) if !found.due));
    let stored = store::find_job(&db.worker, job).await?.context("the job")?.not_before.context("its time")?;
    let ready: OffsetDateTime = sqlx::query_scalar(
        "SELECT max(ready_at) FROM outbox_claims JOIN outbox USING (message_id) WHERE job_id = $1 AND owner IS NULL",
    )
    .bind(job)
    .fetch_one(&db.database.admin().await?)
    .await?;
    assert_eq!(ready, stored, "a wake-up of its own, at that very time");
    Ok(())
}

#[tokio::test]
async fn cre_04_a_wake_up_is_dispatched_at_the_start_time_and_not_before() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let soon = now(&db).await? + Duration::from_millis(700);
    let job = db.create(&NewJob { not_before: Some(soon), ..db.new_job() }).await?;
    let pool = db.pool(Role::Dispatcher).await?;
    let seen = waybill_tests::wait::until("the wake-up of a job for later", async || {
        let entries =
            store::claim_outbox(&pool, store::BROKER_CHANNEL, "dispatcher-1", Uuid::new_v4(), PAGE, LEASE).await?;
        Ok((!entries.is_empty()).then_some(entries))
    })
    .await?;
    assert_eq!(seen.iter().map(|entry| entry.job).collect::<Vec<_>>(), [job]);
    let early: bool = sqlx::query_scalar("SELECT claimed_at < $1 FROM outbox_claims")
        .bind(soon)
        .fetch_one(&db.database.admin().await?)
        .await?;
    assert!(!early);
    db.claimed(job).await?;
    Ok(())
}

#[tokio::test]
async fn cre_04_priority_orders_wake_ups() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let mut jobs = Vec::new();
    for priority in [0, 7, -3, 7] {
        jobs.push(db.create(&NewJob { priority, ..db.new_job() }).await?);
    }
    let expected = [jobs[1], jobs[3], jobs[0], jobs[2]];
    let pool = db.pool(Role::Dispatcher).await?;
    let mut order = Vec::new();
    for _ in &jobs {
        let page = store::claim_outbox(&pool, store::BROKER_CHANNEL, "dispatcher-1", Uuid::new_v4(), 1, LEASE).await?;
        order.extend(page.into_iter().map(|entry| (entry.job, entry.message)));
    }
    assert_eq!(order.iter().map(|(job, _)| *job).collect::<Vec<_>>(), expected, "out of the outbox");
    // Even if they are published in reverse, a worker receives them in order of priority.
    for (job, message) in order.into_iter().rev() {
        let _ = store::publish_wakeups(&pool, &[(message, job)]).await?[0];
    }
    let received = store::receive_wakeups(&db.worker, "worker-1", Uuid::new_v4(), &[db.destination], 4, LEASE).await?;
    let received: Vec<Uuid> = received.into_iter().map(|wakeup| wakeup.job).collect();
    assert_eq!(received, [jobs[3], jobs[1], jobs[0], jobs[2]], "to the worker; among equals, the longest ready first");
    Ok(())
}
