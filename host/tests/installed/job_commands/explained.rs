//! `waybill job explain`: the job's history, what to tell the partner, and the possible next steps.

use waybill_rules::job::status::{FailureReason, Role};
use waybill_store::DeliveryOutcome;
use waybill_tests::SeededDatabase;

#[tokio::test]
async fn can_08_a_delivery_under_way_is_described_as_neither_canceled_nor_delivered() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let of = db.intended().await?;
    let id = of.job.to_string();
    let late = db.waybill(&["cancel", &id, "--reason", "wrong region"])?;
    late.says(4, &["TooLate"]);
    assert!(!late.said.contains("canceled"), "{}", late.said);
    let told = db.waybill(&["explain", &id, "--full"])?;
    told.says(
        0,
        &[
            "olga created",
            "worker-1 claimed",
            "(version 1)",
            "was authorized",
            "about to publish",
            "rename",
            "rosa requested",
            "(wrong region). It is too late",
            "is being sent right now",
            "waybill job watch",
        ],
    );
    for said in ["canceled", "was delivered", "not delivered", "waybill job cancel", "waybill job retry"] {
        assert!(!told.said.contains(said), "{said:?} is in: {}", told.said);
    }
    Ok(())
}

#[tokio::test]
async fn can_08_an_unknown_outcome_is_described_as_neither_delivered_nor_undelivered() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let of = db.unknown(true).await?;
    let id = of.job.to_string();
    let told = db.waybill(&["explain", &id, "--full"])?;
    told.says(
        0,
        &[
            "lease expired",
            "OutcomeUnknown. Nothing was seen.",
            "may have reached you",
            "do not delete",
            &format!("waybill job settle {id} --attempt {} --outcome delivered", of.attempt),
            "--outcome not-delivered",
            &format!("waybill job resend {id} --anyway"),
        ],
    );
    let json = db.waybill(&["explain", &id, "--json"])?.only_json()?;
    assert_eq!(json["state"], "OutcomeUnknown");
    assert!(json["to_the_partner"].as_str().is_some_and(|said| said.contains("may have reached you")), "{json}");
    let (told, next) = (json["told"].as_array().unwrap(), json["next"].as_array().unwrap());
    assert_eq!(told.last().unwrap()["kind"], "ResolvedByRecovery");
    assert!(next.iter().any(|step| step["command"].as_str().is_some_and(|command| command.contains("job resend"))));

    // This job is proven never to have published. A person cannot settle it as delivered, so that step is not offered.
    let never = db.unknown(false).await?;
    let told = db.waybill(&["explain", &never.job.to_string(), "--full"])?;
    told.says(0, &["--outcome not-delivered"]);
    assert!(!told.said.contains("--outcome delivered"), "{}", told.said);
    Ok(())
}

#[tokio::test]
async fn cli_01_a_job_that_a_rule_defers_shows_which_rule_and_until_when() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    sqlx::query("UPDATE destinations SET rules = '{\"rate\": {\"jobs\": 2, \"seconds\": 3600}}' WHERE id = $1")
        .bind(db.destination)
        .execute(&db.database.pool(Role::Worker.login()).await?)
        .await?;
    let waiting = db.queued().await?.to_string();
    let rate = "2 jobs in 3600 seconds";
    for _ in 0..2 {
        assert!(!db.waybill(&["explain", &waiting, "--full"])?.said.contains(rate));
        db.running().await?;
    }
    db.waybill(&["explain", &waiting, "--full"])?.says(0, &[rate, "soon after "]);
    Ok(())
}

#[tokio::test]
async fn cli_01_evidence_that_this_version_does_not_know_is_shown_verbatim() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let of = db.ended(DeliveryOutcome::Failed(FailureReason::NotDelivered)).await?;
    for detail in [r#"{"evidence":"moon","phase":"full"}"#, "[]", "7"] {
        sqlx::query(
            "INSERT INTO export_attempt_events (job_id, attempt_id, kind, observed_by, detail, recorded_at)
             VALUES ($1, $2, 'DeliveryEvidence', 'run-9', $3::jsonb, clock_timestamp())",
        )
        .bind(of.job)
        .bind(of.attempt)
        .bind(detail)
        .execute(&db.database.pool(Role::Recovery.login()).await?)
        .await?;
    }
    let told = db.waybill(&["explain", &of.job.to_string(), "--full"])?;
    told.says(0, &["run-9", "does not know", "\"phase\":\"full\"", "Fix the cause"]);
    Ok(())
}
