//! Limits of rate and sessions, which the claim itself holds.

use std::time::Duration;

use serde_json::json;
use waybill_rules::job::status::Role;
use waybill_store::SessionSlot;
use waybill_store::{self as store, NewJob};
use waybill_tests::SeededDatabase;

async fn ruled(rules: serde_json::Value) -> anyhow::Result<SeededDatabase> {
    let db = SeededDatabase::new().await?;
    db.run(Role::Worker, &format!("UPDATE destinations SET rules = '{rules}'")).await?;
    Ok(db)
}

#[tokio::test]
async fn claims_at_the_same_moment_do_not_pass_a_limit_together() -> anyhow::Result<()> {
    let rate = json!({ "jobs": 2, "seconds": 3600 });
    // Eight jobs each of two destinations at one endpoint, of which only the first has the rule.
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
async fn a_look_waits_for_the_slot_of_a_dead_worker_and_then_keeps_claims_out() -> anyhow::Result<()> {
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
