//! Rate and session limits, which the claim itself enforces.

use std::time::Duration;

use serde_json::json;
use uuid::Uuid;
use waybill_rules::job::status::Role;
use waybill_store::SessionSlot;
use waybill_store::{self as store, NewJob};
use waybill_tests::{SeededDatabase, wait};

async fn ruled(rules: serde_json::Value) -> anyhow::Result<SeededDatabase> {
    let db = SeededDatabase::new().await?;
    db.run(Role::Worker, &format!("UPDATE destinations SET rules = '{rules}'")).await?;
    Ok(db)
}

#[tokio::test]
async fn concurrent_claims_do_not_exceed_a_limit_together() -> anyhow::Result<()> {
    let rate = json!({ "jobs": 2, "seconds": 3600 });
    // Two destinations share an endpoint and have eight jobs each. Only the first destination has the rule.
    for (rules, admitted) in [
        (json!({ "rate": rate }), 10),
        (json!({ "sessions": 1 }), 9),
        (json!({ "endpoint_rate": rate }), 2),
        (json!({ "endpoint_sessions": 3 }), 3),
    ] {
        let db = ruled(rules.clone()).await?;
        waybill_tests::cap_resources()?;
        let (other, mut claims) = (db.destination(db.tenant, json!({})).await?, Vec::new());
        for destination in [[db.destination; 8], [other; 8]].concat() {
            claims.push(store::claim(
                &db.worker,
                SeededDatabase::claim(db.create(&NewJob { destination, ..db.new_job() }).await?, 1),
                None,
            ));
        }
        let claims = futures::future::try_join_all(claims).await?;
        assert_eq!(claims.iter().filter(|claim| claim.is_written()).count(), admitted, "{rules}");
    }
    Ok(())
}

#[tokio::test]
async fn a_check_waits_for_the_session_slot_of_a_dead_worker_and_then_blocks_claims() -> anyhow::Result<()> {
    let db = ruled(json!({ "sessions": 1 })).await?;
    let claim = async || {
        anyhow::Ok(
            store::claim(
                &db.worker,
                store::Claim { lease: Duration::from_secs(1), ..SeededDatabase::claim(db.queued().await?, 1) },
                None,
            )
            .await?
            .is_written(),
        )
    };
    assert!(claim().await?);
    let look =
        SessionSlot::wait(&db.pool(Role::Reconciler).await?, db.destination, Duration::from_mins(1)).await?.unwrap();
    assert!(!claim().await?);
    look.release().await;
    assert!(claim().await?);
    Ok(())
}

async fn slots(db: &SeededDatabase) -> anyhow::Result<i64> {
    Ok(sqlx::query_scalar("SELECT count(*) FROM session_slots").fetch_one(&db.database.admin().await?).await?)
}

#[tokio::test]
async fn an_idle_slot_serves_the_next_claim_of_its_host_until_a_check_waits_for_it() -> anyhow::Result<()> {
    let (db, minute) = (ruled(json!({ "sessions": 1 })).await?, Duration::from_mins(1));
    let mut slot = SessionSlot::wait(&db.worker, db.destination, minute).await?.unwrap();
    assert!(slot.keep_idle(minute).await);
    let (foreign, own) = (SeededDatabase::claim(db.queued().await?, 1), SeededDatabase::claim(db.queued().await?, 1));
    assert!(!store::claim(&db.worker, foreign, None).await?.is_written());
    assert!(slot.pass_to(own.attempt, minute).await);
    assert!(store::claim(&db.worker, own, None).await?.is_written());

    let reconciler = db.pool(Role::Reconciler).await?;
    let (look, given_back) = tokio::join!(SessionSlot::wait(&reconciler, db.destination, minute), async {
        wait::until("the look to queue", async || Ok((slots(&db).await? == 2).then_some(()))).await?;
        assert!(!slot.keep_idle(minute).await && !slot.pass_to(Uuid::new_v4(), minute).await);
        slot.release().await;
        anyhow::Ok(())
    });
    given_back?;
    assert!(look?.is_some());
    Ok(())
}

#[tokio::test]
async fn no_slot_is_kept_that_another_destination_may_need_or_that_has_expired() -> anyhow::Result<()> {
    let (db, minute) = (ruled(json!({ "endpoint_sessions": 1 })).await?, Duration::from_mins(1));
    let mut slot = SessionSlot::wait(&db.worker, db.destination, minute).await?.unwrap();
    assert!(slot.keep_idle(Duration::ZERO).await);
    assert!(!slot.pass_to(Uuid::new_v4(), minute).await);

    let mut slot = SessionSlot::wait(&db.worker, db.destination, minute).await?.unwrap();
    db.destination(db.tenant, json!({})).await?;
    db.run(Role::Worker, "UPDATE destinations SET endpoint = 'sftp://one.example:22'").await?;
    assert!(!slot.keep_idle(minute).await);
    Ok(())
}

#[tokio::test]
async fn at_an_account_that_others_use_a_slot_is_kept_only_for_a_job_that_waits() -> anyhow::Result<()> {
    let (db, minute) = (ruled(json!({ "sessions": 1 })).await?, Duration::from_mins(1));
    db.destination(db.tenant, json!({})).await?;
    db.run(Role::Worker, "UPDATE destinations SET endpoint = 'sftp://one.example:22'").await?;
    let mut slot = SessionSlot::wait(&db.worker, db.destination, minute).await?.unwrap();
    assert!(!slot.keep_idle(minute).await);
    db.queued().await?;
    assert!(slot.keep_idle(minute).await);
    Ok(())
}

#[tokio::test]
async fn a_caller_that_stops_during_the_statement_leaves_no_slot_behind() -> anyhow::Result<()> {
    let db = ruled(json!({ "sessions": 1 })).await?;
    let (admin, worker) = (db.database.admin().await?, db.pool(Role::Worker).await?);
    let mut holder = admin.begin().await?;
    sqlx::query("LOCK session_slots").execute(&mut *holder).await?;
    let blocked = wait::until("the statement to wait", async || {
        let waiting = "SELECT 1 FROM pg_locks WHERE relation = 'session_slots'::regclass AND NOT granted
                       AND database = (SELECT oid FROM pg_database WHERE datname = current_database())";
        Ok(sqlx::query(waiting).fetch_optional(&admin).await?)
    });
    tokio::select! {
        _ = SessionSlot::wait(&worker, db.destination, Duration::ZERO) => panic!("the statement did not wait"),
        blocked = blocked => drop(blocked?),
    }
    holder.commit().await?;
    worker.close().await;
    assert_eq!(slots(&db).await?, 0);
    Ok(())
}
