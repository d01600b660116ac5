//! Runs the functions of `waybill::store` that the product no longer calls, against a real database.

#![expect(deprecated, reason = "these tests are callers of the released internals")]

use std::time::Duration;

use anyhow::Context;
use serde_json::json;
use uuid::Uuid;
use waybill::job::facts::{FileFacts, Sha256};
use waybill::job::model::Digests;
use waybill::job::status::{FailureReason, Role, Status};
use waybill::store::{self, CreatedOnce, OutboxAnswer, Pool, PublishedWakeup, Write};
use waybill_tests::Database;

const MINUTE: Duration = Duration::from_mins(1);

/// Registers a destination, and returns a job for it that has not been created yet.
async fn new_job(worker: &Pool) -> anyhow::Result<store::NewJob> {
    let (tenant, destination) = (Uuid::new_v4(), Uuid::new_v4());
    let joined = store::JoinedDestination {
        id: destination,
        tenant,
        name: "northwind".to_owned(),
        partner: "northwind".to_owned(),
        revision: 1,
        manifest: json!({}),
        contract: json!({}),
        rules: json!({}),
        digests: json!({}),
        endpoint: "sftp.partner.test:22".to_owned(),
    };
    assert_eq!(store::upsert_destinations(worker, &[joined]).await?, [(destination, store::Joining::Joined)]);
    Ok(store::NewJob {
        id: Uuid::new_v4(),
        tenant,
        destination,
        scope: json!({}),
        not_before: None,
        priority: 0,
        delivery_key: "contacts".to_owned(),
        created_by: "olga".to_owned(),
    })
}

#[tokio::test]
async fn a_job_is_created_released_authorized_and_finished() -> anyhow::Result<()> {
    let database = Database::fresh().await?;
    let (api, worker) = (database.store(Role::Api).await?, database.store(Role::Worker).await?);
    let new = new_job(&worker).await?;
    let (job, tenant) = (new.id, new.tenant);
    let made = store::Made { job, delivery_key: new.delivery_key.clone() };
    let request = store::KeyedCreation {
        idempotency_key: "order 7".to_owned(),
        job: new,
        names_delivery_key: true,
        lock_timeout: MINUTE,
    };
    assert_eq!(store::created_before(&api, &request).await?, None);
    assert_eq!(store::create_once(&api, request.clone()).await?, CreatedOnce::Created(made.clone()));
    assert_eq!(store::created_before(&api, &request).await?, Some(CreatedOnce::Again(made)));

    let claim = async || {
        let digest = || "a".repeat(64);
        let digests = Digests {
            builder: digest(),
            destination: digest(),
            manifest: digest(),
            settings: digest(),
            contract: digest(),
            checked: digest(),
        };
        let claim = store::Claim {
            job,
            version: 1,
            attempt: Uuid::new_v4(),
            worker: "worker".to_owned(),
            lease: MINUTE,
            digests,
        };
        anyhow::Ok(store::claim(&worker, claim).await?.written().context("the claim was refused")?.attempt)
    };
    let release = store::Release {
        job,
        attempt: claim().await?,
        worker: "worker".to_owned(),
        why: "a test".to_owned(),
        backoff: Duration::ZERO,
        max_attempts: 3,
    };
    assert_eq!(store::release(&worker, release).await?, Write::Written(store::Released::Queued));

    let attempt = claim().await?;
    let delivery = store::Delivery {
        job,
        attempt,
        expected: FileFacts { name: "contacts.csv".to_owned(), bytes: 1, sha256: Sha256([7; 32]) },
        endpoint: "sftp.partner.test:22".to_owned(),
        directory: "/upload".to_owned(),
        last_part: "contacts.csv".to_owned(),
        reused: false,
    };
    assert_eq!(store::authorize_delivery(&worker, delivery).await?, store::Authorization::Authorized);
    let outcome = store::DeliveryOutcome::Failed(FailureReason::FinalNameOccupied);
    let finish =
        store::Finish { job, attempt, outcome, proof: json!({}), look_after: MINUTE, acknowledgment_within: None };
    assert_eq!(store::finish_delivery(&worker, finish).await?, Write::Written(()));

    for (status, jobs) in [(Status::Failed, 1), (Status::Queued, 0)] {
        let filter = store::JobFilter { statuses: vec![status], ..store::JobFilter::default() };
        assert_eq!(store::list_jobs(&api, tenant, &filter, None, 10).await?.jobs.len(), jobs);
    }
    Ok(())
}

#[tokio::test]
async fn an_outbox_entry_is_released_failed_published_and_completed() -> anyhow::Result<()> {
    let database = Database::fresh().await?;
    let (worker, pool) = (database.store(Role::Worker).await?, database.store(Role::Dispatcher).await?);
    let new = new_job(&worker).await?;
    let (job, destination) = (new.id, new.destination);
    assert_eq!(store::create(&database.store(Role::Api).await?, new).await?, store::Creation::Created);
    let claim = async || {
        store::claim_outbox(&pool, "dispatcher", Uuid::new_v4(), 10, MINUTE).await?.pop().context("no entry is ready")
    };

    let store::ClaimedEntry { message, token, .. } = claim().await?;
    assert_eq!(store::release_outbox(&pool, Uuid::new_v4(), &[message]).await?, 0);
    assert_eq!(store::release_outbox(&pool, token, &[message]).await?, 1);
    let token = claim().await?.token;
    assert_eq!(
        store::fail_outbox(&pool, message, token, "broker_refused", Duration::ZERO).await?,
        OutboxAnswer::Applied
    );
    let entry = claim().await?;
    assert_eq!((entry.claims, entry.failures), (2, 1), "the released claim does not count");

    let mut hints = store::listen_wakeups(&worker).await?;
    store::hint_wakeup(&pool, Uuid::max()).await?;
    assert_eq!(hints.wait().await?, store::WakeupHint::For(Uuid::max()));
    assert_eq!(store::publish_wakeup(&pool, message, job).await?, PublishedWakeup::Published { destination });
    assert_eq!(store::complete_outbox(&pool, message, token).await?, OutboxAnswer::StaleClaim);
    assert_eq!(store::complete_outbox(&pool, message, entry.token).await?, OutboxAnswer::Applied);

    let swept = store::sweep(&database.store(Role::Recovery).await?, Duration::ZERO, 10).await?;
    assert_eq!(swept, [store::Swept { job, sweep_count: 1 }]);
    Ok(())
}
