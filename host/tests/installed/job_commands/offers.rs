//! Waybill offers only the steps that its commands accept.

use serde_json::{Value, json};
use uuid::Uuid;
use waybill_rules::job::status::FailureReason::NotDelivered;
use waybill_store::{self as store, DeliveryOutcome};
use waybill_tests::{Attempt, SeededDatabase};

/// The steps that are offered for a job, after checking that the dry run of each verb among them succeeds.
fn offered(db: &SeededDatabase, job: Uuid) -> anyhow::Result<Vec<Value>> {
    let story = db.waybill(&["explain", &job.to_string(), "--json"])?.only_json()?;
    let steps = story["next"].as_array().unwrap().clone();
    let verbs = steps.iter().filter(|step| step["verb"]["path"].as_str().is_some_and(|path| path.contains("/jobs/")));
    for command in verbs.map(|step| &step["command"]).chain([&story["dismissal"]]).filter_map(Value::as_str) {
        let filled_in = command.replace("WHY", "asked").replace("WHERE", "mail").replace("YOU", "rosa");
        let words: Vec<_> = filled_in.split(' ').skip(2).chain(["--dry-run"]).collect();
        db.waybill(&words)?.says(0, &[]);
    }
    Ok(steps)
}

fn kinds(steps: &[Value]) -> Vec<&str> {
    steps.iter().filter_map(|step| step["action"]["kind"].as_str()).collect()
}

async fn reject(db: &SeededDatabase, job: Uuid, code: &str) -> anyhow::Result<()> {
    let rejection = json!({ "code": code, "sentence": "Because." });
    anyhow::ensure!(store::reject(&db.worker, job, 1, rejection).await?.is_written(), "the rejection was refused");
    Ok(())
}

/// A retry must have the name of its original's file.
async fn authorize(db: &SeededDatabase, retry: Attempt, original: Uuid) -> anyhow::Result<()> {
    let file = SeededDatabase::delivery(Attempt { job: original, ..retry });
    let authorization =
        store::authorize_delivery(&db.worker, store::FileToAuthorize { job: retry.job, ..file }, None).await?;
    anyhow::ensure!(authorization == store::Authorization::Authorized, "{authorization:?}");
    Ok(())
}

/// Retries the original, and lets that retry fail too.
async fn failed_retry(db: &SeededDatabase, original: Uuid) -> anyhow::Result<Uuid> {
    let retry = db.attempt(db.retried(original, &[])?).await?;
    authorize(db, retry, original).await?;
    anyhow::ensure!(db.finish(retry, DeliveryOutcome::Failed(NotDelivered)).await?.is_written(), "it has not ended");
    Ok(retry.job)
}

async fn failed(db: &SeededDatabase) -> anyhow::Result<Uuid> {
    let of = db.delivering().await?;
    anyhow::ensure!(db.finish(of, DeliveryOutcome::Failed(NotDelivered)).await?.is_written(), "it has not ended");
    Ok(of.job)
}

#[tokio::test]
async fn cli_01_a_rejected_original_is_followed_by_a_job_of_another_key() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    for (code, says, command) in [
        ("scope_forbidden", "[destination.rules]", "--scope NAME=VALUE --key ANOTHER_KEY"),
        ("key_forbidden", "Choose a key that matches the pattern.", "--key ANOTHER_KEY"),
        ("scope_not_an_object", "Fix the reason for the rejection.", "--key ANOTHER_KEY"),
        ("destination_not_found", "for one of the tenant's destinations", "--destination DESTINATION"),
        ("of a later version", "Fix the reason for the rejection.", "--key ANOTHER_KEY"),
    ] {
        let job = db.queued().await?;
        reject(&db, job, code).await?;
        assert_eq!(kinds(&offered(&db, job)?), ["create"]);
        db.explain(job)?.says(0, &[&format!("key key-{job} cannot be reused"), says, command]);
    }
    Ok(())
}

#[tokio::test]
async fn rpl_01_a_failed_or_rejected_retry_offers_to_retry_its_original_and_a_new_job() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let original = failed(&db).await?;
    let retry = failed_retry(&db, original).await?;
    let steps = offered(&db, retry)?;
    assert_eq!((kinds(&steps), &steps[0]["action"]["job"]), (vec!["replace", "create"], &json!(original)));

    let rejected = db.retried(original, &[])?;
    reject(&db, rejected, "scope_forbidden").await?;
    assert_eq!(kinds(&offered(&db, rejected)?)[0], "replace");
    db.explain(rejected)?.says(0, &["starts with the original's scope"]);
    Ok(())
}

#[tokio::test]
async fn rpl_02_nothing_that_sends_is_offered_while_another_retry_exists() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let original = failed(&db).await?;
    let earlier = failed_retry(&db, original).await?;
    let latest = db.retried(original, &[])?;
    for job in [original, earlier] {
        let steps = offered(&db, job)?;
        assert_eq!((kinds(&steps), &steps[0]["action"]["job"]), (vec!["explain", "watch"], &json!(latest)));
    }
    let attempt = db.attempt(latest).await?;
    authorize(&db, attempt, original).await?;
    assert!(
        db.intend(attempt).await?.is_written() && db.finish(attempt, DeliveryOutcome::Completed).await?.is_written()
    );
    assert_eq!(kinds(&offered(&db, earlier)?), ["explain"]);
    Ok(())
}

#[tokio::test]
async fn a_retired_partner_s_jobs_are_given_up_and_not_sent() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let (job, waiting) = (failed(&db).await?, db.queued().await?);
    db.program("partner", &["retire", &db.destination.to_string(), "--reason", "the contract has ended"])?.says(0, &[]);
    assert_eq!(kinds(&offered(&db, job)?), ["dismiss"]);
    assert_eq!(kinds(&offered(&db, waiting)?)[..2], ["give_up", "enable_destination"]);
    db.explain(waiting)?.says(0, &["was retired by", "ends its retirement"]).omits(&["disabled"]);
    Ok(())
}

#[tokio::test]
async fn the_dry_run_of_a_settlement_is_refused_wherever_the_database_would_refuse() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let settle = |job: Uuid, outcome: &str, more: &[&str]| {
        let words = ["settle", &job.to_string(), "--outcome", outcome, "--anyway", "--reason", "r", "--evidence", "e"];
        db.waybill(&[&words, more].concat())
    };
    let corrected = db.ended(DeliveryOutcome::Completed).await?.job;
    settle(corrected, "not-delivered", &[])?.says(0, &[]);
    for (job, code) in [
        (corrected, "AlreadyCorrected"),
        (failed(&db).await?, "NeverPublished"),
        (db.unknown(false).await?.job, "NeverPublished"),
        (db.delivering().await?.job, "NotEnded"),
    ] {
        settle(job, "delivered", &["--dry-run"])?.says(4, &[code]);
        let steps = offered(&db, job)?;
        assert!(!json!(steps).to_string().contains("--outcome delivered"), "{steps:?}");
    }
    Ok(())
}
