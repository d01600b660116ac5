//! `waybill job settle`.

use uuid::Uuid;
use waybill_rules::job::status::Role;
use waybill_tests::SeededDatabase;

const WORDS: [&str; 4] = ["--reason", "their log names it", "--evidence", "case 4711"];

#[tokio::test]
async fn rec_01_a_person_sees_the_evidence_and_can_settle_an_outcome_only_once() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let of = db.unknown(true).await?;
    let (id, attempt) = (of.job.to_string(), of.attempt.to_string());
    let run = |arguments: &[&str]| db.waybill(&[&["settle", &id], &WORDS[..], arguments].concat());

    let shown = run(&["--outcome", "delivered", "--dry-run"])?;
    shown.says(0, &[&attempt, "(OutcomeUnknown)", "in your name", "Nothing was changed"]);
    assert_eq!(db.state(of.job).await?, "OutcomeUnknown");

    let other = run(&["--outcome", "delivered", "--attempt", &Uuid::new_v4().to_string()])?;
    other.says(4, &["AnotherAttempt", &attempt]);
    run(&["--outcome", "delivered"])?.says(0, &["Nothing was seen.", "now recorded as delivered"]);
    assert_eq!(db.state(of.job).await?, "Completed");

    let second = run(&["--outcome", "not-delivered"])?;
    second.says(4, &["AlreadySettled", "--anyway"]);
    assert_eq!(db.state(of.job).await?, "Completed");
    db.waybill(&["explain", &id, "--full"])?.says(0, &["rosa settled", "their log names it", "case 4711"]);
    Ok(())
}

#[tokio::test]
async fn rec_01_a_job_that_never_published_cannot_be_settled_as_delivered() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let of = db.unknown(false).await?;
    let id = of.job.to_string();
    let run = |outcome: &str| db.waybill(&[&["settle", &id, "--json", "--outcome", outcome], &WORDS[..]].concat());
    let refused = run("delivered")?;
    refused.says(4, &[]);
    assert_eq!(refused.only_json()?["outcome"], "NeverPublished");
    let recorded = run("not-delivered")?;
    recorded.says(0, &[]);
    let document = recorded.only_json()?;
    assert_eq!(document["was"], "OutcomeUnknown");
    assert_eq!(document["attempt"], of.attempt.to_string());
    assert!(document["told"].as_array().is_some_and(|told| told.len() >= 4), "{document}");
    assert_eq!(db.state(of.job).await?, "Failed/NotDelivered");
    Ok(())
}

#[tokio::test]
async fn rec_01_settling_a_job_without_an_unknown_outcome_is_refused_with_its_actual_status() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let run = |job: Uuid, words: &[&str]| {
        db.waybill(&[&["settle", &job.to_string(), "--outcome", "delivered"], words].concat())
    };
    let queued = db.queued().await?;
    run(queued, &WORDS)?.says(4, &["NoAttempt", "Queued"]);
    let running = db.attempt(queued).await?;
    run(running.job, &WORDS)?.says(4, &["NotEnded", "Running"]);
    run(Uuid::new_v4(), &WORDS)?.says(3, &["NotFound"]);
    let words_missing = run(db.unknown(true).await?.job, &["--reason", " ", "--evidence", "case 1"])?;
    words_missing.refuses(4, "WordsMissing").says(4, &["reason is empty"]);
    Ok(())
}

#[tokio::test]
async fn rec_04_checks_for_acknowledgments_continue_after_a_person_settles_the_job() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    for (contract, goes_on) in
        [("{}", false), (r#"{"acknowledgment":{"name":"{key}.ack","accept":"ok","period_seconds":3600}}"#, true)]
    {
        sqlx::query("UPDATE destinations SET contract = $1::jsonb WHERE id = $2")
            .bind(contract)
            .bind(db.destination)
            .execute(&db.database.pool(Role::Worker.login()).await?)
            .await?;
        let of = db.unknown(true).await?;
        let id = of.job.to_string();
        db.waybill(&[&["settle", &id, "--outcome", "delivered"], &WORDS[..]].concat())?.says(0, &[]);
        let looks_on: bool = sqlx::query_scalar(
            "SELECT purpose = 'acknowledgment' AND ended_at IS NULL AND until > clock_timestamp() + interval '50 minutes'
             FROM looks WHERE job_id = $1",
        )
        .bind(of.job)
        .fetch_one(&db.database.pool(Role::Reader.login()).await?)
        .await?;
        assert_eq!(looks_on, goes_on, "{contract}");
    }
    Ok(())
}
