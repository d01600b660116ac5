//! What the partner answered, and what operators are told of it.

use serde_json::{Value, json};
use uuid::Uuid;
use waybill_rules::ids::{AttemptId, DestinationId, JobId};
use waybill_rules::job::evidence::{Acknowledged, Evidence, Receipt};
use waybill_rules::job::facts::{Entry, Found, Listing, Sha256};
use waybill_rules::job::status::{FailureReason, Role};
use waybill_store::{self as store, DeliveryOutcome};
use waybill_tests::{Attempt, SeededDatabase};

const WORDS: [&str; 4] = ["--reason", "they refused and removed it", "--evidence", "case 4711"];
const CONTRACT: &str = r#"{"acknowledgment":{"name":"{key}.ack","accept":"ok","refuse":"no","period_seconds":3600}}"#;

/// A listing entry for our file under the job's final name.
fn ours(job: Uuid) -> Found {
    let name = format!("contacts-{job}.csv");
    Found::Present(Entry { name, kind: "file".to_owned(), bytes: Some(1_234), modified: None })
}

/// Records a later check: the partner's acknowledgment, if any, and what was found under the final name of the job `named`.
async fn seen(db: &SeededDatabase, of: Attempt, says: Option<&str>, named: Uuid, found: Found) -> anyhow::Result<()> {
    let sha256 = matches!(found, Found::Present(Entry { bytes: Some(1_234), .. })).then_some(Sha256([7; 32]));
    let look = Listing { at: format!("contacts-{named}.csv"), found, sha256, hashed_by: None };
    let acknowledgments = says.map(|says| Acknowledged {
        name: "answers/4711.ack".to_owned(),
        says: says.to_owned(),
        key: None,
        attempt: None,
        sha256: None,
        reason: None,
    });
    let acknowledgments = acknowledgments.into_iter().collect();
    let observation = Evidence::Observation(Receipt { look: Some(look), acknowledgments, ..Receipt::default() });
    let appended =
        store::append_evidence(&db.worker, JobId(of.job), AttemptId(of.attempt), "run-9", &observation).await?;
    anyhow::ensure!(appended.is_written(), "the evidence was refused");
    Ok(())
}

async fn agree(db: &SeededDatabase, contract: &str) -> anyhow::Result<()> {
    sqlx::query("UPDATE destinations SET contract = $1::jsonb WHERE id = $2")
        .bind(contract)
        .bind(db.destination)
        .execute(&db.database.pool(Role::Worker.login()).await?)
        .await?;
    Ok(())
}

#[tokio::test]
async fn cor_01_a_refusal_of_a_completed_job_is_shown_first_and_the_advised_steps_work_in_order() -> anyhow::Result<()>
{
    let db = SeededDatabase::new().await?;
    let of = db.ended(DeliveryOutcome::Completed).await?;
    seen(&db, of, Some("refused"), of.job, ours(of.job)).await?;
    let id = of.job.to_string();
    let told = db.explain(of.job)?.says(
        0,
        &[
            "Status: The partner refused it (answer answers/4711.ack",
            "contradicts",
            "Recorded as delivered",
            "The test says so.",
            "and you refused it (your answer answers/4711.ack",
            "had our file",
            "waybill job create",
            "remove the file first",
            &format!("waybill job settle {id} --attempt {} --outcome not-delivered --reason", of.attempt),
            &format!("waybill job retry {id} --file-removed"),
        ],
    );
    told.omits(&["the job is done", "was delivered"]);
    let json = db.waybill(&["explain", &id, "--json"])?.only_json()?;
    let answer = json!({ "says": "refused", "file": "answers/4711.ack", "contradicts_the_record": true });
    for (name, value) in answer.as_object().unwrap() {
        assert_eq!(&json["answer"][name], value, "{json}");
    }
    assert_eq!(db.waybill(&["explain", &id, "--full", "--json"])?.only_json()?["details"]["answer"]["says"], "refused");
    db.waybill(&["list", "--wide"])?.says(0, &["refused it", &format!("key-{id}")]);

    db.waybill(&[&["settle", &id, "--outcome", "not-delivered"], &WORDS[..]].concat())?
        .says(0, &["can then be retried", "now recorded as not delivered"]);
    let told = db.explain(of.job)?.says(0, &["code Failed/NotDelivered", "not delivered: you refused it"]);
    told.omits(&["which contradicts"]);
    db.retried(of.job, &["--file-removed", "--cannot-upload", "its upload had ended"])?;
    Ok(())
}

#[tokio::test]
async fn rpl_01_a_replacement_needs_file_removed_while_the_refused_file_is_still_on_the_server() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let of = db.unknown(true).await?;
    seen(&db, of, Some("refused"), of.job, ours(of.job)).await?;
    let told = db.explain(of.job)?.says(
        0,
        &[
            "Status: The partner refused it (answer answers/4711.ack",
            "you refused",
            "remove the file first",
            "--outcome not-delivered",
            "--file-removed",
            "can never be sent again",
        ],
    );
    told.omits(&["Ask the partner whether", "Please check whether"]);
    let id = of.job.to_string();
    let replace = |more: &[&str]| {
        db.waybill(
            &[&["resend", &id, "--anyway", "--reason", "corrected", "--cannot-upload", "its host was scrapped"], more]
                .concat(),
        )
    };
    let refused = replace(&["--overwrite-agreement", "case 1"])?;
    refused.refuses(4, "FileStillThere").says(4, &["--file-removed"]);
    assert_eq!(db.waybill(&["list", "--json"])?.only_json()?.as_array().map(Vec::len), Some(1), "nothing was created");
    replace(&["--file-removed", "--json"])?.says(0, &["has been removed", "\"Created\""]);

    // Once a check has found the file gone, the command needs no `--file-removed`.
    let gone = db.unknown(true).await?;
    seen(&db, gone, Some("refused"), gone.job, ours(gone.job)).await?;
    seen(&db, gone, Some("refused"), gone.job, Found::Absent).await?;
    let told = db.explain(gone.job)?.says(0, &["no file with that name", "waybill job retry"]);
    told.omits(&["--file-removed", "remove the file first"]);
    db.resent_anyway(gone.job, &["--cannot-upload", "its host was scrapped"])?;
    Ok(())
}

#[tokio::test]
async fn rpl_03_the_text_for_the_partner_stays_true_when_a_replacement_finds_the_original_file() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let of = db.unknown(true).await?;
    let replacement = db.attempt(db.resent_anyway(of.job, &["--cannot-upload", "its host was scrapped"])?).await?;
    let cause = "the original's file is at the partner";
    let ended = store::finish_failed(
        &db.worker,
        JobId(replacement.job),
        AttemptId(replacement.attempt),
        FailureReason::OriginalDelivered,
        cause,
    );
    assert!(ended.await?.is_written());
    // The file was published only once, so neither job may say otherwise.
    for job in [of.job, replacement.job] {
        let told = db.explain(job)?.says(0, &["was delivered"]);
        told.omits(&["more than once"]);
    }
    let told = db.explain(replacement.job)?.says(0, &["The original's file is at the partner."]);
    told.omits(&["No reason is recorded"]);
    seen(&db, of, Some("refused"), of.job, ours(of.job)).await?;
    db.explain(replacement.job)?.says(0, &["was sent to you, and you refused it"]);

    let settle = ["settle", &of.job.to_string(), "--json", "--outcome", "not-delivered"];
    db.waybill(&[&settle[..], &WORDS[..]].concat())?.says(0, &["Reconciled"]);
    for job in [of.job, replacement.job] {
        let told = db.explain(job)?.says(0, &["was not delivered"]);
        told.omits(&["was delivered"]);
    }
    Ok(())
}

#[tokio::test]
async fn rec_04_an_agreed_acknowledgment_is_shown_as_awaited_until_its_period_ends() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    agree(&db, CONTRACT).await?;
    let of = db.ended(DeliveryOutcome::Completed).await?;
    let told = db.explain(of.job)?.says(0, &["has until", "your answer by", "that answer until"]);
    told.omits(&["did not answer"]);
    let shown = &db.waybill(&["explain", &of.job.to_string(), "--full", "--json"])?.only_json()?["details"];
    assert!(shown["awaited"].as_str().is_some_and(|said| said.contains("has until")), "{shown}");

    agree(&db, &CONTRACT.replace("3600", "0")).await?;
    let over = db.explain(of.job)?.says(0, &["did not answer", "0 seconds", "Ask the partner for their answer"]);
    over.omits(&["has until"]);

    agree(&db, CONTRACT).await?;
    seen(&db, of, Some("accepted"), of.job, ours(of.job)).await?;
    let told = db.explain(of.job)?.says(0, &["partner accepted", "was delivered, and you accepted it"]);
    told.omits(&["did not answer", "has until", "contradicts"]);
    Ok(())
}

#[tokio::test]
async fn cli_01_a_destination_that_needs_attention_shows_the_command_that_resumes_it() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let job = db.queued().await?;
    let destination = db.destination;
    sqlx::query(
        r#"UPDATE destinations SET attention_since = clock_timestamp(), attention_why = 'our key was refused',
                                   manifest = '{"names": {"final": "{key}.csv"}}' WHERE id = $1"#,
    )
    .bind(destination)
    .execute(&db.database.pool(Role::Worker.login()).await?)
    .await?;
    let command = format!("waybill partner resume {destination}");
    db.explain(job)?.says(0, &["our key was refused", &command]);
    db.program("partner", &["list", "--tenant", &db.tenant.to_string()])?.says(0, &["needs attention", &command]);
    let listed: Value = db.program("partner", &["list", "--tenant", &db.tenant.to_string(), "--json"])?.only_json()?;
    assert_eq!(listed[0]["next"], format!("{command} --as YOU"));
    // This destination has no server that could be checked.
    db.program("partner", &["resume", &destination.to_string(), "--anyway"])?.says(0, &[]);
    let told = db.explain(job)?.says(0, &["free host"]);
    told.omits(&["partner resume"]);
    Ok(())
}

#[tokio::test]
async fn cli_01_a_single_failure_is_described_in_the_singular() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let job = db.queued().await?;
    store::pause_destination(&db.worker, DestinationId(db.destination), JobId(job)).await?;
    db.explain(job)?.says(0, &["last try"]);
    db.program("partner", &["list", "--tenant", &db.tenant.to_string()])?.says(0, &["last try"]);
    Ok(())
}

#[tokio::test]
async fn cli_01_a_watch_ends_when_only_a_person_can_settle_the_outcome() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let of = db.unknown(true).await?;
    seen(&db, of, Some("refused"), of.job, ours(of.job)).await?;
    let id = of.job.to_string();
    let next = format!("waybill job explain {id}");
    db.waybill(&["watch", &id])?.says(4, &["refused it", &next]);
    let script = db.waybill(&["watch", &id, "--json"])?;
    script.says(4, &[]);
    let last: Value = serde_json::from_str(script.said.lines().last().unwrap_or_default())?;
    assert_eq!((&last["state"], &last["settled"]), (&"OutcomeUnknown".into(), &false.into()));
    Ok(())
}

#[tokio::test]
async fn the_retry_that_is_offered_while_another_file_has_the_name_is_not_refused() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let of = db.unknown(true).await?;
    let Found::Present(mut other) = ours(of.job) else { anyhow::bail!("the file is not present") };
    other.bytes = other.bytes.map(|bytes| bytes + 1);
    seen(&db, of, None, of.job, Found::Present(other)).await?;
    db.explain(of.job)?.says(0, &["Have the partner remove it first", "--file-removed"]);
    db.resent_anyway(of.job, &["--file-removed", "--cannot-upload", "its host was scrapped"])?;
    Ok(())
}
