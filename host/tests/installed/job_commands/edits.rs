//! `waybill job edit`.

use uuid::Uuid;
use waybill_rules::job::status::FailureReason;
use waybill_store::{self as store, DeliveryOutcome};
use waybill_tests::SeededDatabase;

#[tokio::test]
async fn edt_01_an_edit_keeps_the_terms_that_it_does_not_name_and_appears_in_the_explanation() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let job = db.queued().await?;
    let id = job.to_string();
    let edited = db.waybill(&["edit", &id, "--version", "1", "--not-before", "2030-01-02T03:04:05Z"])?;
    edited.says(0, &["Changed: version 2", "region=emea", "2030-01-02 03:04:05Z", &db.destination.to_string()]);
    let edited = db.waybill(&["edit", &id, "--version", "2", "--scope", "region=apac", "--json"])?;
    edited.says(0, &[]);
    assert_eq!(edited.only_json()?["outcome"], "Changed");
    assert_eq!(edited.only_json()?["version"], 3);
    let row = store::find_job(&db.api, job).await?.unwrap();
    assert_eq!((row.version, &row.scope["region"]), (3, &"apac".into()));
    assert!(row.not_before.is_some(), "it was not named");
    db.waybill(&["edit", &id, "--version", "3", "--no-not-before"])?.says(0, &["as soon as"]);
    assert_eq!(store::find_job(&db.api, job).await?.unwrap().not_before, None);
    db.waybill(&["explain", &id, "--full"])?.says(0, &["rosa edited", "version 2", "version 4"]);
    Ok(())
}

#[tokio::test]
async fn edt_01_a_refused_edit_says_what_state_was_found_and_what_to_do() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let edit = |job: Uuid, version: &str| {
        db.waybill(&["edit", &job.to_string(), "--version", version, "--scope", "region=apac"])
    };
    let queued = db.queued().await?;
    edit(queued, "1")?.says(0, &[]);
    edit(queued, "1")?.says(4, &["NotChanged", "version 1", "is 2.", "waybill job explain"]);
    let running = db.running().await?;
    edit(running.job, "1")?.says(4, &["NotChanged", "version 1", "waybill job cancel"]);
    let delivering = db.delivering().await?;
    edit(delivering.job, "1")?.says(4, &["waybill job watch"]);
    let failed = db.ended(DeliveryOutcome::Failed(FailureReason::NotDelivered)).await?;
    edit(failed.job, "1")?.says(4, &["Failed", "waybill job explain"]);
    edit(Uuid::new_v4(), "1")?.says(3, &["NotFound"]);
    let nowhere = Uuid::new_v4().to_string();
    let refused = db.waybill(&["edit", &queued.to_string(), "--version", "2", "--destination", &nowhere, "--json"])?;
    refused.says(4, &[]);
    assert_eq!(refused.only_json()?["outcome"], "NoSuchDestination");

    let replacement = db.retried(failed.job, &["--cannot-upload", "its host is gone"])?;
    let other = db.destination(db.tenant, serde_json::json!({})).await?.to_string();
    let refused = db.waybill(&["edit", &replacement.to_string(), "--version", "1", "--destination", &other])?;
    refused.says(4, &["NotChanged", "original's destination"]);
    Ok(())
}

#[tokio::test]
async fn edt_01_a_job_is_not_moved_to_where_its_key_is_not_accepted() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let (job, there) = (db.queued().await?, db.destination(db.tenant, serde_json::json!({})).await?);
    let edit = || db.waybill(&["edit", &job.to_string(), "--version", "1", "--destination", &there.to_string()]);
    db.accept_keys(there, "[0-9]{6}").await?;
    edit()?.says(4, &["KeyForbidden", "`[0-9]{6}`", &format!("\"key-{job}\"")]);
    assert_eq!(store::find_job(&db.api, job).await?.unwrap().version, 1);
    db.accept_keys(there, "key-.*").await?;
    edit()?.says(0, &["Changed", &there.to_string()]);
    Ok(())
}
