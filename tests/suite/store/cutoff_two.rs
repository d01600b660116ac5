use anyhow::Context;
use serde_json::json;
use uuid::Uuid;
use waybill_rules::ids::{AttemptId, JobId};
use waybill_rules::job::facts::{FileFacts, Sha256};
use waybill_rules::job::status::{EventKind, FailureReason, Role, Status};
use waybill_store::{self as store, Authorization, DeliveryOutcome, FileToAuthorize, NewJob, Write};
use waybill_tests::seeded_database::LEASE;
use waybill_tests::{Attempt, SeededDatabase};

#[tokio::test]
async fn aut_01_an_earlier_stop_request_makes_the_authorization_refuse() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let of = db.running().await?;
    db.cancel(of.job).await?;
    assert_eq!(db.authorize(of).await?, Authorization::StopRecorded);
    assert!(
        store::finish_stopped(&db.worker, JobId(of.job), AttemptId(of.attempt), "before delivery").await?.is_written()
    );
    assert_eq!(db.status(of.job).await?, Status::Stopped);
    assert_eq!(db.kinds(of.job).await?, [EventKind::Claimed, EventKind::Stopped]);
    assert_eq!(db.count("SELECT count(*) FROM final_names").await?, 0);
    Ok(())
}

#[tokio::test]
async fn aut_01_the_authorization_waits_for_an_uncommitted_stop_request() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let of = db.running().await?;
    let request = Uuid::new_v4();
    let held = db
        .hold(
            Role::Api,
            &format!(
                "WITH request AS (
                     INSERT INTO cancellation_requests (tenant_id, id, job_id, requested_by, outcome, found_status, found_attempt_count)
                     VALUES ('{}', '{request}', '{}', 'olga', 'StopRequested', 'Running', 1))
                 UPDATE export_jobs SET stop_request_id = '{request}' WHERE id = '{}'",
                db.tenant, of.job, of.job
            ),
        )
        .await?;
    let authorized = tokio::spawn({
        let (pool, delivery) = (db.worker.clone(), SeededDatabase::delivery(of));
        async move { store::authorize_delivery(&pool, delivery, None).await }
    });
    db.blocked_by(held.pid).await?;
    held.commit().await?;
    assert_eq!(authorized.await??, Authorization::StopRecorded);
    Ok(())
}

#[tokio::test]
async fn aut_02_an_expired_lease_is_refused_until_it_is_renewed() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let of = db.running().await?;
    db.expire(of).await?;
    assert_eq!(db.authorize(of).await?, Authorization::LeaseLapsed);
    assert_eq!(db.status(of.job).await?, Status::Running);
    assert!(store::renew(&db.worker, JobId(of.job), AttemptId(of.attempt), LEASE).await?.is_written());
    assert_eq!(db.authorize(of).await?, Authorization::Authorized);
    assert_eq!(db.kinds(of.job).await?, [EventKind::Claimed, EventKind::DeliveryAuthorized]);
    Ok(())
}

#[tokio::test]
async fn aut_03_after_a_takeover_every_write_of_the_old_attempt_is_refused() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let old = db.running().await?;
    db.expire(old).await?;
    assert_eq!(db.run(Role::Recovery, &SeededDatabase::takeover(old)).await?, 1);
    let new = db.claimed(old.job).await?;
    let new = Attempt { job: old.job, attempt: new.attempt };
    let events = db.kinds(old.job).await?;

    assert!(!store::renew(&db.worker, JobId(old.job), AttemptId(old.attempt), LEASE).await?.is_written());
    assert!(
        matches!(db.authorize(old).await?, Authorization::NotOwner(found) if found.is(Status::Running, new.attempt))
    );
    assert!(!store::release(&db.worker, SeededDatabase::release(old), true).await?.is_written());
    assert!(!store::finish_stopped(&db.worker, JobId(old.job), AttemptId(old.attempt), "building").await?.is_written());
    assert!(
        !store::finish_failed(&db.worker, JobId(old.job), AttemptId(old.attempt), FailureReason::BuildFailed, "late")
            .await?
            .is_written()
    );

    assert_eq!(db.authorize(new).await?, Authorization::Authorized);
    assert!(!db.intend(old).await?.is_written());
    for outcome in [
        DeliveryOutcome::Completed,
        DeliveryOutcome::OutcomeUnknown,
        DeliveryOutcome::Failed(FailureReason::NotDelivered),
    ] {
        assert!(!db.finish(old, outcome).await?.is_written(), "{outcome:?}");
    }
    let after = db.kinds(old.job).await?;
    assert_eq!(
        after.get(events.len()..),
        Some([EventKind::DeliveryAuthorized].as_slice()),
        "only the new attempt wrote"
    );
    Ok(())
}

#[tokio::test]
async fn aut_03_after_a_takeover_while_delivering_the_old_attempt_can_only_append_evidence() -> anyhow::Result<()> {
    use waybill_rules::job::evidence::{Evidence, Receipt};
    let db = SeededDatabase::new().await?;
    let of = db.intended().await?;
    db.expire(of).await?;
    assert_eq!(db.run(Role::Recovery, &SeededDatabase::takeover(of)).await?, 1);
    assert!(
        matches!(db.finish(of, DeliveryOutcome::Completed).await?, Write::Refused(found) if found.status == Status::OutcomeUnknown)
    );
    let receipt = Evidence::Receipt(Receipt::default());
    assert!(
        store::append_evidence(&db.worker, JobId(of.job), AttemptId(of.attempt), "worker-1", &receipt)
            .await?
            .is_written()
    );
    assert!(
        !store::append_evidence(&db.worker, JobId(of.job), AttemptId(Uuid::new_v4()), "worker-1", &receipt)
            .await?
            .is_written(),
        "there is no evidence of an attempt that was never claimed"
    );
    assert_eq!(db.status(of.job).await?, Status::OutcomeUnknown);
    Ok(())
}

#[tokio::test]
async fn aut_04_the_authorization_records_the_files_name_size_and_digest() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let of = db.delivering().await?;
    let row = store::find_job(&db.worker, of.job).await?.context("the job")?;
    assert_eq!(row.expected, Some(SeededDatabase::delivery(of).expected));
    assert!(row.delivery_authorized_at.is_some() && row.publish_intended_at.is_none());
    assert_eq!(db.count("SELECT count(*) FROM final_names").await?, 1);
    Ok(())
}

/// An original that was reconciled to `Failed/NotDelivered`, and a replacement of it that is being built.
async fn replaced(db: &SeededDatabase) -> anyhow::Result<(Attempt, Attempt)> {
    let original = db.ended(DeliveryOutcome::Failed(FailureReason::NotDelivered)).await?;
    let replacement = Uuid::new_v4();
    db
        .run(
            Role::Api,
            &format!(
                "INSERT INTO export_jobs (id, tenant_id, status, version, destination_id, delivery_key, replaces_job_id, created_by,
                                          replacement_reason, woken_at, known_system, known_timeline)
                 SELECT '{replacement}', tenant_id, 'Queued', 1, destination_id, delivery_key, id, 'olga', 'it never arrived',
                        clock_timestamp(), known_system, known_timeline
                 FROM export_jobs WHERE id = '{}'",
                original.job
            ),
        )
        .await?;
    let claimed = db.claimed(replacement).await?;
    let of_original = claimed.replacement.clone().context("a replacement")?;
    assert_eq!(of_original.original, original.job);
    assert_eq!(of_original.original_expected, Some(SeededDatabase::delivery(original).expected));
    assert!(!of_original.overwrite_agreed);
    Ok((original, Attempt { job: replacement, attempt: claimed.attempt }))
}

/// The file that a replacement delivers: different content under its original's name.
fn same_name(original: Attempt, replacement: Attempt) -> FileToAuthorize {
    let under = SeededDatabase::delivery(original);
    FileToAuthorize {
        job: replacement.job,
        attempt: replacement.attempt,
        expected: FileFacts { bytes: 1_235, sha256: Sha256([8; 32]), ..under.expected.clone() },
        ..under
    }
}

fn correction(job: Uuid) -> String {
    format!(
        "UPDATE export_jobs SET status = 'Completed', failure_reason = NULL WHERE id = '{job}' AND status = 'Failed'"
    )
}

#[tokio::test]
async fn aut_05_a_replacement_of_a_completed_original_is_refused() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let (original, replacement) = replaced(&db).await?;
    db.run(Role::Corrector, &correction(original.job)).await?;
    let delivery = same_name(original, replacement);
    assert_eq!(store::authorize_delivery(&db.worker, delivery, None).await?, Authorization::OriginalCompleted);
    let ended = store::finish_failed(
        &db.worker,
        JobId(replacement.job),
        AttemptId(replacement.attempt),
        FailureReason::OriginalDelivered,
        "the original was corrected",
    );
    assert!(ended.await?.is_written());
    Ok(())
}

#[tokio::test]
async fn aut_06_the_authorization_waits_for_a_correction_and_then_sees_its_result() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let (original, replacement) = replaced(&db).await?;
    for (how, expected) in
        [("ROLLBACK", Authorization::Authorized), ("COMMIT", Authorization::OriginalCompleted)].into_iter().rev()
    {
        let held = db.hold(Role::Corrector, &correction(original.job)).await?;
        let authorized = tokio::spawn({
            let (pool, delivery) = (db.worker.clone(), same_name(original, replacement));
            async move { store::authorize_delivery(&pool, delivery, None).await }
        });
        db.blocked_by(held.pid).await?;
        held.end(how).await?;
        assert_eq!(authorized.await??, expected, "{how}");
        if how == "COMMIT" {
            // Undo the correction, so that the rollback case can run on the same rows.
            let back = format!(
                "UPDATE export_jobs SET status = 'Failed', failure_reason = 'NotDelivered' WHERE id = '{}'",
                original.job
            );
            db.run(Role::Corrector, &back).await?;
        }
    }
    Ok(())
}

#[tokio::test]
async fn aut_06_a_correction_waits_for_an_authorization() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let (original, replacement) = replaced(&db).await?;
    let held = db.hold_event(replacement, EventKind::DeliveryAuthorized).await?;
    let authorized = tokio::spawn({
        let (pool, delivery) = (db.worker.clone(), same_name(original, replacement));
        async move { store::authorize_delivery(&pool, delivery, None).await }
    });
    let authorizing = db.blocked_by(held.pid).await?;
    let mut corrector = db.login(Role::Corrector).await?;
    let corrected = tokio::spawn(async move {
        sqlx::query(sqlx::AssertSqlSafe(correction(original.job))).execute(&mut corrector).await
    });
    db.blocked_by(authorizing).await?;
    held.roll_back().await?;
    assert_eq!(authorized.await??, Authorization::Authorized);
    assert_eq!(corrected.await??.rows_affected(), 1, "it was only late");
    assert_eq!(db.status(replacement.job).await?, Status::Delivering);
    Ok(())
}

#[tokio::test]
async fn rpl_08_a_replacement_keeps_its_originals_final_name() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let (original, replacement) = replaced(&db).await?;
    let answer = store::authorize_delivery(&db.worker, SeededDatabase::delivery(replacement), None).await?;
    let was = Some(SeededDatabase::delivery(original).expected.name);
    assert_eq!(answer, Authorization::DiffersFromEarlier { destination: db.destination, name: was });
    assert_eq!(db.status(replacement.job).await?, Status::Running);
    let same = same_name(original, replacement);
    assert_eq!(store::authorize_delivery(&db.worker, same, None).await?, Authorization::Authorized);
    Ok(())
}

fn under(delivery: FileToAuthorize, directory: &str, name: &str) -> FileToAuthorize {
    FileToAuthorize {
        expected: FileFacts { name: name.to_owned(), ..delivery.expected },
        directory: directory.to_owned(),
        last_part: name.to_owned(),
        ..delivery
    }
}

#[tokio::test]
async fn aut_07_two_keys_never_get_one_final_name() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let first = db.running().await?;
    let delivery = under(SeededDatabase::delivery(first), "/upload", "Contacts.csv");
    assert_eq!(store::authorize_delivery(&db.worker, delivery, None).await?, Authorization::Authorized);
    let holder = store::find_job(&db.worker, first.job).await?.context("the holder")?.delivery_key;

    let second = db.running().await?;
    let delivery = under(SeededDatabase::delivery(second), "/Upload/", "contacts.CSV");
    let taken = store::authorize_delivery(&db.worker, delivery, None).await?;
    assert_eq!(taken, Authorization::NameTaken { holder: Some(holder) });
    assert_eq!(db.status(second.job).await?, Status::Running, "the whole statement was taken back");
    assert_eq!(db.kinds(second.job).await?, [EventKind::Claimed]);
    let cause = "another delivery holds the name";
    let ended = store::finish_failed(
        &db.worker,
        JobId(second.job),
        AttemptId(second.attempt),
        FailureReason::FinalNameOccupied,
        cause,
    )
    .await?;
    assert!(ended.is_written());

    let tenant = Uuid::new_v4();
    let destination = db.destination(tenant, json!({})).await?;
    let foreign = NewJob { tenant, destination, ..db.new_job() };
    let foreign = db.claimed(db.create(&foreign).await?).await?;
    let foreign = Attempt { job: foreign.id, attempt: foreign.attempt };
    let delivery = under(SeededDatabase::delivery(foreign), "/upload", "contacts.csv");
    let taken = store::authorize_delivery(&db.worker, delivery, None).await?;
    assert_eq!(taken, Authorization::NameTaken { holder: None }, "also across tenants, and their keys stay theirs");

    let delivery = under(SeededDatabase::delivery(foreign), "/upload/in", "contacts.csv");
    assert_eq!(
        store::authorize_delivery(&db.worker, delivery, None).await?,
        Authorization::Authorized,
        "another directory"
    );
    Ok(())
}

#[tokio::test]
async fn aut_07_of_two_concurrent_authorizations_for_one_name_one_waits_and_is_refused() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let (first, second) = (db.running().await?, db.running().await?);
    let held = db
        .hold(
            Role::Worker,
            &format!(
                "INSERT INTO final_names (endpoint, directory, folded_name, tenant_id, delivery_key, job_id)
                 SELECT 'sftp.partner.test:22', '/upload', 'contacts.csv', tenant_id, delivery_key, id
                 FROM export_jobs WHERE id = '{}'",
                first.job
            ),
        )
        .await?;
    let authorized = tokio::spawn({
        let (pool, delivery) = (db.worker.clone(), under(SeededDatabase::delivery(second), "/upload", "contacts.csv"));
        async move { store::authorize_delivery(&pool, delivery, None).await }
    });
    db.blocked_by(held.pid).await?;
    held.commit().await?;
    assert!(matches!(authorized.await??, Authorization::NameTaken { holder: Some(_) }));
    assert_eq!(db.status(second.job).await?, Status::Running);
    Ok(())
}

#[tokio::test]
async fn aut_07_a_reused_name_passes_to_the_next_job_once_the_outcome_of_its_holder_is_known() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let weekly = db.destination(db.tenant, json!({ "names_reused": true })).await?;
    let claimed = async || -> anyhow::Result<Attempt> {
        let job = db.create(&NewJob { destination: weekly, ..db.new_job() }).await?;
        let claimed = db.claimed(job).await?;
        Ok(Attempt { job, attempt: claimed.attempt })
    };
    let delivery =
        |of: Attempt| FileToAuthorize { reused: true, ..under(SeededDatabase::delivery(of), "/upload", "weekly.csv") };

    let first = claimed().await?;
    assert_eq!(store::authorize_delivery(&db.worker, delivery(first), None).await?, Authorization::Authorized);
    let second = claimed().await?;
    let taken = async |of| -> anyhow::Result<bool> {
        Ok(matches!(store::authorize_delivery(&db.worker, delivery(of), None).await?, Authorization::NameTaken { .. }))
    };
    assert!(taken(second).await?, "its holder is delivering");
    db.finish(first, DeliveryOutcome::OutcomeUnknown).await?.written().context("the end")?;
    assert!(taken(second).await?, "its holder's outcome is unknown");
    db.run(
        Role::Reconciler,
        &format!(
            "UPDATE export_jobs SET status = 'Failed', failure_reason = 'NotDelivered' WHERE id = '{}'",
            first.job
        ),
    )
    .await?;
    let not_reused = FileToAuthorize { reused: false, ..delivery(second) };
    assert!(
        matches!(store::authorize_delivery(&db.worker, not_reused, None).await?, Authorization::NameTaken { .. }),
        "the attempt's own contract does not reuse names"
    );
    assert_eq!(store::authorize_delivery(&db.worker, delivery(second), None).await?, Authorization::Authorized);
    Ok(())
}
