//! `waybill job settle --anyway`.

use waybill_rules::ids::{AttemptId, JobId};
use waybill_rules::job::status::FailureReason;
use waybill_store::{self as store, DeliveryOutcome};
use waybill_tests::SeededDatabase;

const NOT_DELIVERED: DeliveryOutcome = DeliveryOutcome::Failed(FailureReason::NotDelivered);
const WORDS: [&str; 4] = ["--reason", "found in their archive", "--evidence", "case 4711"];

#[tokio::test]
async fn cor_01_an_outcome_can_be_corrected_once_and_a_second_correction_is_refused_with_the_reason()
-> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let of = db.ended(DeliveryOutcome::Completed).await?;
    let id = of.job.to_string();
    let run =
        |outcome: &str, more: &[&str]| db.waybill(&[&["settle", &id, "--outcome", outcome], &WORDS[..], more].concat());
    run("delivered", &["--anyway"])?.refuses(4, "AlreadySettled");
    run("not-delivered", &[])?.says(4, &["AlreadySettled", "--anyway"]);
    run("not-delivered", &["--anyway", "--dry-run"])?
        .says(0, &["(Completed)", "The test says so.", "No file is sent", "Nothing was changed"]);
    assert_eq!(db.state(of.job).await?, "Completed");

    let attempt = of.attempt.to_string();
    let corrected = run("not-delivered", &["--anyway", "--attempt", &attempt, "--json"])?;
    corrected.says(0, &[]);
    assert_eq!(corrected.only_json()?["outcome"], "Corrected");
    assert_eq!(db.state(of.job).await?, "Failed/NotDelivered");
    run("delivered", &["--anyway"])?.refuses(4, "AlreadyCorrected").says(4, &["by rosa"]);
    let told = db.waybill(&["explain", &id, "--full"])?;
    told.says(0, &["rosa corrected", "from Completed to Failed", "case 4711", "was not delivered.\""]);
    assert!(!told.said.contains("waybill job settle"), "a step that the store refuses: {}", told.said);
    Ok(())
}

#[tokio::test]
async fn cor_03_a_failed_replacement_cannot_be_corrected_to_completed_while_another_replacement_is_open()
-> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let original = db.ended(NOT_DELIVERED).await?.job;
    let words = ["--cannot-upload", "its host was scrapped"];
    let first = db.attempt(db.retried(original, &words)?).await?;
    let delivery = waybill_store::FileToAuthorize {
        job: first.job,
        ..SeededDatabase::delivery(waybill_tests::Attempt { job: original, ..first })
    };
    assert_eq!(
        waybill_store::authorize_delivery(&db.worker, delivery, None).await?,
        waybill_store::Authorization::Authorized
    );
    assert!(db.intend(first).await?.is_written());
    assert!(db.finish(first, NOT_DELIVERED).await?.is_written());
    let second = db.retried(original, &words)?;
    let id = first.job.to_string();
    let correct = [&["settle", &id, "--outcome", "delivered", "--anyway"], &WORDS[..]].concat();
    let refused = db.waybill(&correct)?;
    refused.says(4, &["SlotTaken", &format!("{second}, which is Queued")]);
    assert_eq!(db.state(first.job).await?, "Failed/NotDelivered");
    db.waybill(&["cancel", &second.to_string()])?.says(0, &[]);
    db.waybill(&correct)?.says(0, &[]);
    assert_eq!(db.state(first.job).await?, "Completed");
    db.waybill(&["explain", &original.to_string(), "--full"])?.says(0, &["separate transfer", "We sent it to "]);
    Ok(())
}

#[tokio::test]
async fn cor_01_a_job_that_was_never_authorized_cannot_be_corrected() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let of = db.running().await?;
    let failed = store::finish_failed(
        &db.worker,
        JobId(of.job),
        AttemptId(of.attempt),
        FailureReason::BuildFailed,
        "no such column",
    );
    assert!(failed.await?.is_written());
    let id = of.job.to_string();
    let refused = db.waybill(&[&["settle", &id, "--outcome", "delivered", "--anyway"], &WORDS[..]].concat())?;
    refused.says(4, &["NeverAuthorized", "waybill job explain"]);
    assert_eq!(db.state(of.job).await?, "Failed/BuildFailed");
    let told = db.waybill(&["explain", &id, "--full"])?;
    told.says(0, &["(BuildFailed): no such column", "was not sent", "waybill job retry"]);
    assert!(!told.said.contains("waybill job settle"), "{}", told.said);
    Ok(())
}
