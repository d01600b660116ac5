use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::Context;
use serde_json::json;
use uuid::Uuid;
use waybill_broker::{Published, Wakeup};
use waybill_rules::ids::JobId;
use waybill_rules::job::status::Role;
use waybill_store::NewJob;
use waybill_tests::{SeededDatabase, wait};

use super::{publish, publisher, receiver};

async fn one(db: &SeededDatabase, worker: &str) -> anyhow::Result<Wakeup> {
    let mut received = receiver(db, worker).receive(&[db.destination], 10).await?;
    anyhow::ensure!(received.len() == 1, "{received:?}");
    received.pop().context("one")
}

#[tokio::test]
async fn clm_06_a_wakeup_that_is_handed_back_comes_back_after_its_delay_however_often() -> anyhow::Result<()> {
    let db = SeededDatabase::with_clock().await?;
    let job = db.queued().await?;
    publish(&publisher(&db).await?, job).await?;
    let receiver = receiver(&db, "worker-1");
    for time in 1..=7 {
        let wakeup = one(&db, "worker-1").await?;
        assert_eq!((wakeup.job, wakeup.deliveries), (job, time));
        assert!(receiver.hand_back(&wakeup, Duration::from_hours(1)).await?);
        db.database.pass("59 minutes").await?;
        assert_eq!(receiver.receive(&[db.destination], 10).await?, [], "it came too early");
        db.database.pass("1 minute").await?;
    }
    assert_eq!(db.found(job).await?.attempt_count, 0);
    Ok(())
}

#[tokio::test]
async fn brk_03_a_wakeup_is_received_only_where_its_destination_is_served() -> anyhow::Result<()> {
    let db = SeededDatabase::with_clock().await?;
    let other = db.destination(db.tenant, json!({})).await?;
    publish(&publisher(&db).await?, db.queued().await?).await?;
    let receiver = receiver(&db, "worker-1");
    assert_eq!(receiver.receive(&[other], 10).await?, []);
    assert_eq!(receiver.receive(&[], 10).await?, []);
    assert_eq!(receiver.receive(&[other, db.destination], 10).await?.len(), 1);
    Ok(())
}

#[tokio::test]
async fn brk_01_a_wakeup_whose_consumer_died_is_redelivered_when_its_lease_ends() -> anyhow::Result<()> {
    let db = SeededDatabase::with_clock().await?;
    publish(&publisher(&db).await?, db.queued().await?).await?;
    let (dead, living) = (receiver(&db, "worker-1"), receiver(&db, "worker-2"));
    let lost = one(&db, "worker-1").await?;
    db.database.pass("59 seconds").await?;
    assert_eq!(living.receive(&[db.destination], 10).await?, [], "it is still held");
    db.database.pass("1 second").await?;
    let again = one(&db, "worker-2").await?;
    assert_eq!((again.message, again.deliveries), (lost.message, 2));

    assert!(!dead.hand_back(&lost, Duration::ZERO).await?);
    assert!(!dead.settle(&lost).await?, "the late consumer settled what another holds");
    assert!(living.settle(&again).await?);
    db.database.pass("1 day").await?;
    assert_eq!(living.receive(&[db.destination], 10).await?, []);
    Ok(())
}

#[tokio::test]
async fn cre_04_wakeups_are_ordered_by_priority_across_destinations_and_then_by_waiting_time() -> anyhow::Result<()> {
    let db = SeededDatabase::with_clock().await?;
    let other = db.destination(db.tenant, json!({})).await?;
    let publisher = publisher(&db).await?;
    let mut jobs = Vec::new();
    for (destination, priority) in [(db.destination, 0), (other, 5), (db.destination, 0), (other, -1)] {
        let job = db.create(&NewJob { destination, priority, ..db.new_job() }).await?;
        publish(&publisher, job).await?;
        jobs.push(job);
    }
    let receiver = receiver(&db, "worker-1");
    let mut received = Vec::new();
    for _ in 0..2 {
        let two = receiver.receive(&[db.destination, other], 2).await?;
        assert_eq!(two.len(), 2);
        received.extend(two.iter().map(|wakeup| wakeup.job));
    }
    assert_eq!(received, [jobs[1], jobs[0], jobs[2], jobs[3]]);
    Ok(())
}

#[tokio::test]
async fn brk_03_a_long_backlog_of_one_destination_keeps_no_other_waiting() -> anyhow::Result<()> {
    let db = SeededDatabase::with_clock().await?;
    let other = db.destination(db.tenant, json!({})).await?;
    let publisher = publisher(&db).await?;
    for most in [1, 3] {
        let mut jobs = Vec::new();
        for destination in [[db.destination; 4].as_slice(), &[other; 2]].concat() {
            let job = db.create(&NewJob { destination, ..db.new_job() }).await?;
            publish(&publisher, job).await?;
            jobs.push(job);
        }
        let mut subscription = receiver(&db, "worker-1").subscribe(Duration::from_hours(1));
        let mut received = Vec::new();
        while received.len() < jobs.len() {
            let some = subscription.next(|| vec![db.destination, other], most).await?;
            received.extend(some.iter().map(|wakeup| wakeup.job));
        }
        let in_turn = if most == 1 { [0, 4, 1, 5, 2, 3] } else { [0, 4, 1, 2, 5, 3] };
        assert_eq!(received, in_turn.map(|one| jobs[one]), "{most} at a time");
    }
    Ok(())
}

/// With a fixed rhythm, the same host would poll first each time that the wake-up comes back.
#[tokio::test]
async fn a_worker_that_hands_a_wakeup_back_does_not_poll_in_a_fixed_rhythm() -> anyhow::Result<()> {
    const POLL: Duration = Duration::from_secs(2);
    let db = SeededDatabase::with_clock().await?;
    publish(&publisher(&db).await?, db.queued().await?).await?;
    let receiver = receiver(&db, "worker-1");
    let mut subscription = receiver.clone().subscribe(POLL);
    let mut wakeup = one(&db, "worker-1").await?;
    for _ in 0..20 {
        assert!(receiver.hand_back(&wakeup, POLL / 10).await?);
        let began = Instant::now();
        wakeup = subscription.next(|| vec![db.destination], 1).await?.pop().context("no wake-up")?;
        if began.elapsed() < POLL {
            return Ok(());
        }
    }
    anyhow::bail!("the worker waited a whole interval each time")
}

#[tokio::test]
async fn brk_03_a_job_that_is_woken_repeatedly_has_only_one_wakeup_besides_those_that_workers_hold()
-> anyhow::Result<()> {
    let db = SeededDatabase::with_clock().await?;
    let (publisher, receiver) = (publisher(&db).await?, receiver(&db, "worker-1"));
    let (job, beside) = (db.queued().await?, db.queued().await?);
    let wakeups = async |of: Uuid| db.count(&format!("SELECT count(*) FROM wakeups WHERE job_id = '{of}'")).await;
    publish(&publisher, job).await?;
    let held = one(&db, "worker-1").await?;
    publish(&publisher, beside).await?;
    for _ in 0..3 {
        publish(&publisher, job).await?;
        assert_eq!((wakeups(job).await?, wakeups(beside).await?), (2, 1));
    }
    assert!(receiver.hand_back(&held, Duration::from_hours(1)).await?, "it is still there");
    let last = publish(&publisher, job).await?;
    // A publish that is repeated changes nothing.
    assert_eq!(publisher.publish(last, JobId(job)).await?, Published::Duplicate);
    assert_eq!((wakeups(job).await?, wakeups(beside).await?), (1, 1));
    let received = receiver.receive(&[db.destination], 10).await?;
    assert!(received.iter().any(|wakeup| wakeup.message == last), "{received:?}");
    Ok(())
}

#[tokio::test]
async fn out_07_a_message_that_is_published_twice_is_one_wakeup() -> anyhow::Result<()> {
    let db = SeededDatabase::with_clock().await?;
    let (publisher, job, message) = (publisher(&db).await?, db.queued().await?, Uuid::new_v4());
    assert_eq!(publisher.publish(message, JobId(job)).await?, Published::Accepted);
    assert_eq!(publisher.publish(message, JobId(job)).await?, Published::Duplicate);
    assert_eq!(one(&db, "worker-1").await?.message, message);
    // It is also a duplicate while a worker holds it.
    assert_eq!(publisher.publish(message, JobId(job)).await?, Published::Duplicate);
    assert_eq!(receiver(&db, "worker-2").receive(&[db.destination], 10).await?, []);
    Ok(())
}

#[tokio::test]
async fn out_07_a_job_that_is_gone_or_not_queued_has_nothing_to_be_woken_for() -> anyhow::Result<()> {
    let db = SeededDatabase::with_clock().await?;
    let publisher = publisher(&db).await?;
    assert_eq!(publisher.publish(Uuid::new_v4(), JobId(db.running().await?.job)).await?, Published::NothingToWake);
    assert_eq!(publisher.publish(Uuid::new_v4(), JobId(Uuid::new_v4())).await?, Published::NothingToWake);
    assert_eq!(db.count("SELECT count(*) FROM wakeups").await?, 0);
    Ok(())
}

#[tokio::test]
async fn brk_01_two_workers_at_once_never_hold_the_same_wakeup_and_leave_none() -> anyhow::Result<()> {
    let db = SeededDatabase::with_clock().await?;
    let publisher = publisher(&db).await?;
    let mut published = BTreeSet::new();
    for _ in 0..30 {
        published.insert(publish(&publisher, db.queued().await?).await?);
    }
    let drain = async |worker| -> anyhow::Result<Vec<Uuid>> {
        let (receiver, mut messages) = (receiver(&db, worker), Vec::new());
        loop {
            let received = receiver.receive(&[db.destination], 3).await?;
            if received.is_empty() {
                return Ok(messages);
            }
            messages.extend(received.iter().map(|wakeup| wakeup.message));
        }
    };
    let (mut messages, more) = tokio::try_join!(drain("worker-1"), drain("worker-2"))?;
    messages.extend(more);
    assert_eq!(messages.len(), published.len());
    assert_eq!(messages.into_iter().collect::<BTreeSet<_>>(), published);
    Ok(())
}

#[tokio::test]
async fn brk_01_a_wakeup_that_another_statement_has_locked_blocks_no_worker() -> anyhow::Result<()> {
    let db = SeededDatabase::with_clock().await?;
    let publisher = publisher(&db).await?;
    let (first, second) = (db.queued().await?, db.queued().await?);
    for job in [first, second] {
        publish(&publisher, job).await?;
    }
    let lock = format!("SELECT FROM wakeups WHERE job_id = '{first}' FOR UPDATE");
    let held = db.hold(Role::Worker, &lock).await?;
    let received = receiver(&db, "worker-1").receive(&[db.destination], 1).await?;
    assert_eq!(received.iter().map(|wakeup| wakeup.job).collect::<Vec<_>>(), [second]);
    held.roll_back().await?;
    assert_eq!(one(&db, "worker-1").await?.job, first);
    Ok(())
}

#[tokio::test]
async fn brk_01_a_publish_wakes_a_worker_that_waits() -> anyhow::Result<()> {
    let db = SeededDatabase::with_clock().await?;
    let (publisher, job) = (publisher(&db).await?, db.queued().await?);
    let waiting = tokio::spawn({
        let (receiver, destination) = (receiver(&db, "worker-1"), db.destination);
        // So long a poll that only the notification can end the wait.
        async move { receiver.subscribe(Duration::from_hours(1)).next(|| vec![destination], 1).await }
    });
    let mut watching = db.database.admin().await?.acquire().await?.detach();
    wait::until("a worker that listens", async || {
        Ok(sqlx::query_scalar::<_, i32>(
            "SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND query LIKE 'LISTEN%' AND state = 'idle'",
        )
        .fetch_optional(&mut watching)
        .await?)
    })
    .await?;
    publish(&publisher, job).await?;
    let received = tokio::time::timeout(wait::BOUND, waiting).await.context("nothing woke the worker")???;
    assert_eq!(received.first().map(|wakeup| wakeup.job), Some(job));
    Ok(())
}
