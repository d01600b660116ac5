use anyhow::Context;
use serde_json::json;
use uuid::Uuid;
use waybill_rules::job::status::{CancellationOutcome, EventKind, Role, Status};
use waybill_store::{self as store, Cancellation, Edit, TermsEdit, Write};
use waybill_tests::seeded_database::digests;
use waybill_tests::{Attempt, SeededDatabase};

#[tokio::test]
async fn clm_01_only_one_of_two_workers_claims_a_job() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let job = db.queued().await?;
    let first = SeededDatabase::claim(job, 1);
    let held = db.hold_event(Attempt { job, attempt: first.attempt }, EventKind::Claimed).await?;
    let winner = tokio::spawn({
        let (pool, claim) = (db.worker.clone(), first.clone());
        async move { store::claim(&pool, claim, None).await }
    });
    let claiming = db.blocked_by(held.pid).await?;
    let loser = tokio::spawn({
        let (pool, claim) = (db.worker.clone(), SeededDatabase::claim(job, 1));
        async move { store::claim(&pool, claim, None).await }
    });
    db.blocked_by(claiming).await?;
    held.roll_back().await?;

    assert_eq!(winner.await??.written().context("the first")?.attempt, first.attempt);
    match loser.await?? {
        Write::Refused(found) => assert!(found.is(Status::Running, first.attempt), "it is told who holds it"),
        answer => panic!("{answer:?}"),
    }
    assert_eq!(db.kinds(job).await?, [EventKind::Claimed]);
    assert_eq!(db.found(job).await?.attempt_count, 1);
    Ok(())
}

#[tokio::test]
async fn clm_02_a_claim_waits_for_a_cancellation_and_loses() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let job = db.queued().await?;
    let request = db.cancellation(job);
    // An uncommitted request with the same id pauses the cancellation: it does all its work, and then waits on the unique key.
    let held = db
        .hold(
            Role::Api,
            &format!(
                "INSERT INTO cancellation_requests (tenant_id, id, job_id, requested_by, outcome, found_status, found_attempt_count)
                 VALUES ('{}', '{}', '{job}', 'holder', 'CanceledWhileQueued', 'Queued', 0)",
                db.tenant, request.id
            ),
        )
        .await?;
    let cancellation = tokio::spawn({
        let (pool, request) = (db.api.clone(), request.clone());
        async move { store::request_cancellation(&pool, request).await }
    });
    let canceling = db.blocked_by(held.pid).await?;
    let claim = tokio::spawn({
        let (pool, claim) = (db.worker.clone(), SeededDatabase::claim(job, 1));
        async move { store::claim(&pool, claim, None).await }
    });
    db.blocked_by(canceling).await?;
    held.roll_back().await?;

    match cancellation.await?? {
        Cancellation::Recorded(recorded) => assert_eq!(recorded.outcome, CancellationOutcome::CanceledWhileQueued),
        answer => panic!("{answer:?}"),
    }
    assert!(matches!(claim.await??, Write::Refused(found) if found.status == Status::Canceled));
    assert!(db.kinds(job).await?.is_empty(), "nothing was claimed");
    Ok(())
}

#[tokio::test]
async fn clm_02_a_cancellation_waits_for_a_claim_and_becomes_a_stop_request() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let job = db.queued().await?;
    let claim = SeededDatabase::claim(job, 1);
    let held = db.hold_event(Attempt { job, attempt: claim.attempt }, EventKind::Claimed).await?;
    let claimed = tokio::spawn({
        let (pool, claim) = (db.worker.clone(), claim.clone());
        async move { store::claim(&pool, claim, None).await }
    });
    let claiming = db.blocked_by(held.pid).await?;
    let cancellation = tokio::spawn({
        let (pool, request) = (db.api.clone(), db.cancellation(job));
        async move { store::request_cancellation(&pool, request).await }
    });
    db.blocked_by(claiming).await?;
    held.roll_back().await?;

    assert!(claimed.await??.is_written());
    match cancellation.await?? {
        Cancellation::Recorded(recorded) => {
            assert_eq!(recorded.outcome, CancellationOutcome::StopRequested);
            assert_eq!(recorded.found_status, Status::Running);
            assert_eq!(recorded.found_attempt, Some(claim.attempt));
        }
        answer => panic!("{answer:?}"),
    }
    assert_eq!(db.status(job).await?, Status::Running);
    Ok(())
}

#[tokio::test]
async fn clm_03_a_claim_of_an_old_version_changes_nothing() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let job = db.queued().await?;
    let edit = TermsEdit {
        tenant: db.tenant,
        job,
        expected_version: 1,
        destination: db.destination,
        scope: json!({ "list": "autumn" }),
        not_before: None,
        edited_by: "olga".to_owned(),
    };
    assert_eq!(store::edit_terms(&db.api, edit).await?, Edit::Answered(Write::Written(2)));

    match store::claim(&db.worker, SeededDatabase::claim(job, 1), None).await? {
        Write::Refused(found) => assert_eq!((found.status, found.version, found.attempt_count), (Status::Queued, 2, 0)),
        answer => panic!("{answer:?}"),
    }
    assert_eq!(db.wakeups(job).await?, 2, "the edit brings the job back");
    assert_eq!(db.claimed(job).await?.scope, json!({ "list": "autumn" }));
    Ok(())
}

#[tokio::test]
async fn clm_04_the_event_names_worker_version_and_digests() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let of = db.running().await?;
    let events = store::events_of(&db.worker, of.job).await?;
    let event = events.first().context("the claim's event")?;
    assert_eq!((event.kind, event.attempt, event.version), (EventKind::Claimed, of.attempt, Some(1)));
    assert_eq!(event.worker.as_deref(), Some("worker-1"));
    // The event also has the destination, because rate limits count starts by it.
    let mut expected = serde_json::to_value(digests())?;
    expected["destination_id"] = json!(store::find_job(&db.worker, of.job).await?.context("the job")?.destination);
    assert_eq!(event.detail, Some(expected));
    Ok(())
}

#[tokio::test]
async fn clm_06_nothing_is_claimed_for_a_disabled_destination() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let job = db.queued().await?;
    db.run(Role::Api, "UPDATE destinations SET enabled = false").await?;
    assert!(
        matches!(store::claim(&db.worker, SeededDatabase::claim(job, 1), None).await?, Write::Refused(found) if !found.destination_enabled)
    );
    db.run(Role::Api, "UPDATE destinations SET enabled = true").await?;
    db.claimed(job).await?;
    Ok(())
}

#[tokio::test]
async fn clm_05_a_rejection_applies_only_to_the_version_that_was_evaluated() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let job = db.queued().await?;
    assert!(matches!(store::reject(&db.worker, job, 2, json!({})).await?, Write::Refused(found) if found.version == 1));
    let why = json!({ "rule": "no exports on holidays" });
    assert!(store::reject(&db.worker, job, 1, why.clone()).await?.is_written());
    let row = store::find_job(&db.worker, job).await?.context("the job")?;
    assert_eq!((row.status, row.rejection), (Status::Rejected, Some(why)));
    Ok(())
}

#[tokio::test]
async fn ops_04_a_job_from_another_database_timeline_is_claimed_only_after_a_person_accepts_the_loss()
-> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let job = Uuid::new_v4();
    let key = db.new_job().delivery_key;
    db
        .run(
            Role::Api,
            &format!(
                "WITH minted AS (INSERT INTO deliveries (tenant_id, delivery_key, original_job_id) VALUES ('{0}', '{key}', '{job}'))
                 INSERT INTO export_jobs (id, tenant_id, status, version, destination_id, delivery_key, created_by, woken_at,
                                          known_system, known_timeline)
                 SELECT '{job}', '{0}', 'Queued', 1, '{1}', '{key}', 'olga', clock_timestamp(), system, timeline + 1
                 FROM database_history()",
                db.tenant, db.destination
            ),
        )
        .await?;
    assert!(
        matches!(store::claim(&db.worker, SeededDatabase::claim(job, 1), None).await?, Write::Refused(found) if !found.history_known)
    );
    db.run(
        Role::Corrector,
        &format!(
            "INSERT INTO accepted_losses (job_id, system, timeline, fences_intact, statement, accepted_by)
                 SELECT '{job}', system, timeline, false, 'the last minute was lost; the partner has nothing', 'ines'
                 FROM database_history()"
        ),
    )
    .await?;
    db.claimed(job).await?;
    let proof: bool = sqlx::query_scalar("SELECT history_is_known($1, 0, 0, true)")
        .bind(job)
        .fetch_one(&mut db.login(Role::Reconciler).await?)
        .await?;
    assert!(!proof, "an acceptance that does not say so makes no absent fence a proof");
    Ok(())
}
