//! `waybill job retry` and `job resend --anyway`.

use uuid::Uuid;
use waybill_rules::job::status::FailureReason;
use waybill_store::{self as store, DeliveryOutcome};
use waybill_tests::sftp_server::{Action, Behaviour, Fault, When};
use waybill_tests::{SeededDatabase, SftpServer};

use super::partners::{before, check, waybill};

const NOT_DELIVERED: DeliveryOutcome = DeliveryOutcome::Failed(FailureReason::NotDelivered);

#[tokio::test]
async fn rpl_09_a_resend_lists_the_open_attempts_and_asks_for_the_cannot_upload_statement() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let unknown = db.unknown(true).await?;
    let id = unknown.job.to_string();
    let refused = db.waybill(&["resend", &id, "--anyway", "--reason", "they lost it"])?;
    refused.says(
        4,
        &["EarlierAttemptsOpen", &unknown.attempt.to_string(), &id, "may still do so", "--cannot-upload WORDS"],
    );
    let made = db.waybill(&[
        "resend",
        &id,
        "--anyway",
        "--reason",
        "they lost it",
        "--cannot-upload",
        "its host was scrapped",
    ])?;
    made.says(0, &["can no longer upload", &unknown.attempt.to_string(), "leaves that file alone and fails"]);
    Ok(())
}

#[tokio::test]
async fn rpl_01_a_replacement_of_a_replacement_is_resolved_to_its_original() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let original = db.ended(NOT_DELIVERED).await?.job;
    let words = ["--cannot-upload", "its host was scrapped"];
    let first = db.retried(original, &words)?;

    let taken = db.waybill(&["retry", &first.to_string(), "--reason", "again", words[0], words[1], "--json"])?;
    taken.says(4, &["SlotTaken", "Queued", &format!("waybill job explain {first}")]);
    assert_eq!(taken.only_json()?["job"], original.to_string());
    db.waybill(&["cancel", &first.to_string()])?.says(0, &["CanceledWhileQueued"]);
    let again = db.waybill(&["retry", &first.to_string(), "--reason", "again", words[0], words[1], "--json"])?;
    again.says(0, &[]);
    let made = again.only_json()?;
    assert_eq!(made["job"], original.to_string());
    let second: Uuid = made["replacement"].as_str().unwrap().parse()?;
    let row = store::find_job(&db.api, second).await?.unwrap();
    assert_eq!((row.replaces, row.created_by.as_str()), (Some(original), "rosa"));
    db.waybill(&["explain", &second.to_string(), "--full"])?
        .says(0, &["rosa created", &format!("of job {original}"), "Reason: again", "overwrites nothing"]);
    Ok(())
}

#[tokio::test]
async fn rpl_01_a_job_that_cannot_be_replaced_is_refused_with_a_clear_reason() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let completed = db.ended(DeliveryOutcome::Completed).await?.job.to_string();
    let refused = db.waybill(&["retry", &completed, "--reason", "once more", "--cannot-upload", "no"])?;
    refused.says(4, &["AlreadyDelivered", "recorded as delivered"]);
    let occupied = db.ended(DeliveryOutcome::Failed(FailureReason::FinalNameOccupied)).await?.job.to_string();
    let refused = db.waybill(&["retry", &occupied, "--reason", "once more", "--cannot-upload", "no"])?;
    refused.says(4, &["Failed (FinalNameOccupied)"]);
    let failed = db.ended(NOT_DELIVERED).await?.job.to_string();
    db.waybill(&["retry", &failed, "--reason", "  "])?.says(2, &["--reason"]);
    let elsewhere = db.waybill(&["retry", &failed, "--reason", "why", "--tenant", &Uuid::new_v4().to_string()])?;
    elsewhere.says(3, &["NotFound"]);
    Ok(())
}

#[tokio::test]
async fn rpl_07_an_overwrite_agreement_is_refused_for_a_server_that_cannot_overwrite() -> anyhow::Result<()> {
    for offered in [false, true] {
        let server = SftpServer::start(Behaviour { posix_rename: offered, ..Behaviour::default() }).await?;
        let directory = tempfile::tempdir()?;
        let host = before(&server, directory.path(), "publishes_whole = true").await?;
        check(&host).await?.says(0, &[]);
        server.once(When::Before, Action::Link, Fault::Cut);
        let (worker, dispatcher) = (host.worker().await?, host.dispatcher().await?);
        let job = host.until_ended(host.create().await?).await?;
        dispatcher.stop().await?;
        worker.stop().await?;
        let id = job.id.to_string();
        let words = ["--reason", "they lost it", "--cannot-upload", "its host was scrapped"];
        let agreed =
            [&["job", "resend", &id, "--anyway", "--overwrite-agreement", "mail of 3 March"], &words[..]].concat();
        let answered = waybill(&host, &agreed).await?;
        if offered {
            answered.says(0, &["retries the delivery", "mail of 3 March"]);
        } else {
            answered.says(4, &["CannotOverwrite", "waybill partner check"]);
            waybill(&host, &[&["job", "resend", &id, "--anyway"], &words[..]].concat())
                .await?
                .says(0, &["retries the delivery"]);
        }
    }
    Ok(())
}
