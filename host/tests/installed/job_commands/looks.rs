//! When a host checks the partner's server again, and `waybill job look`.

use std::io::Read as _;
use std::time::Duration;

use anyhow::Context as _;
use serde_json::Value;
use uuid::Uuid;
use waybill_rules::ids::{AttemptId, JobId};
use waybill_rules::job::evidence::{Evidence, Receipt};
use waybill_rules::job::facts::{Found, Listing};
use waybill_rules::job::status::{FailureReason, Role};
use waybill_store::{self as store, DeliveryOutcome, DueLook, NextLook};
use waybill_tests::{Attempt, SeededDatabase, wait};

const SOON: Duration = Duration::from_secs(60);

/// The JSON about the job's later checks (`looks`) in `job explain`.
fn looks(db: &SeededDatabase, job: Uuid) -> anyhow::Result<Value> {
    let told = db.waybill(&["explain", &job.to_string(), "--json"])?.only_json()?;
    Ok(told.get("looks").cloned().unwrap_or_default())
}

/// Claims the check that is due, as a host does. Returns `None` if there is none.
async fn taken(db: &SeededDatabase) -> anyhow::Result<Option<DueLook>> {
    let pool = db.database.store(Role::Reconciler).await?;
    Ok(store::claim_look(&pool, "reconciler-1", &[db.destination], SOON).await?)
}

/// Finishes the check, and schedules the next one as `next` says.
async fn looked(db: &SeededDatabase, look: &DueLook, next: NextLook) -> anyhow::Result<()> {
    let pool = db.database.store(Role::Reconciler).await?;
    anyhow::ensure!(store::finish_look(&pool, look, None, next).await?, "the look was another's");
    Ok(())
}

async fn watched(db: &SeededDatabase, outcome: DeliveryOutcome, until: Duration) -> anyhow::Result<Attempt> {
    let of = db.intended().await?;
    let finish = store::Finish { acknowledgment_within: Some(until), ..SeededDatabase::ending(of, outcome) };
    assert!(store::finish_delivery(&db.worker, finish, None).await?.is_written());
    Ok(of)
}

#[tokio::test(flavor = "multi_thread")]
async fn rec_02_a_person_can_request_a_check_now_and_is_told_what_it_found() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let of = db.unknown(true).await?;
    let id = of.job.to_string();
    let command = format!("waybill job look {id}");
    db.waybill(&["explain", &id, "--full"])?.says(0, &["server again at ", &command]);
    assert_eq!(looks(&db, of.job)?["next"], "at");
    assert!(taken(&db).await?.is_none(), "it is not due yet");

    db.waybill(&["look", &id, "--wait", "0"])?.says(0, &["Due: ", "waybill job explain"]);
    db.waybill(&["explain", &id, "--full"])?.says(0, &["as soon as a host"]);
    db.waybill(&["look", &id, "--wait", "1"])?.says(5, &["StillDue", "1 s"]);
    let asked: i64 = sqlx::query_scalar(
        "SELECT count(*) FROM audit WHERE action = 'request_look' AND actor = 'rosa' AND target = $1",
    )
    .bind(&id)
    .fetch_one(&db.database.pool(Role::Reader.login()).await?)
    .await?;
    assert_eq!(asked, 2);

    let look = taken(&db).await?.context("it is due")?;
    db.waybill(&["look", &id])?.says(5, &["UnderWay"]);
    assert_eq!(looks(&db, of.job)?["next"], "under_way");
    looked(&db, &look, NextLook::After(SOON)).await?;
    db.waybill(&["explain", &id, "--full"])?.says(0, &["server again at ", "(1 check so far)"]);

    // While the command waits, a host checks the server and records what it found.
    let mut asking = db.start(&["look", &id])?;
    let look = wait::until("the look to be due", async || taken(&db).await).await?;
    let found = Listing { at: "contacts.csv".to_owned(), found: Found::Absent, sha256: None, hashed_by: None };
    let seen = Evidence::Observation(Receipt { look: Some(found), ..Receipt::default() });
    assert!(
        store::append_evidence(&db.worker, JobId(of.job), AttemptId(of.attempt), "run-9", &seen).await?.is_written()
    );
    looked(&db, &look, NextLook::After(SOON)).await?;
    let mut said = String::new();
    asking.stdout.take().context("no output")?.read_to_string(&mut said)?;
    assert_eq!(asking.wait()?.code(), Some(0), "{said}");
    for part in ["run-9", "no file at contacts.csv", "Looked: ", "OutcomeUnknown"] {
        assert!(said.contains(part), "{part:?} is not in: {said}");
    }
    Ok(())
}

#[tokio::test]
async fn rec_04_the_explanation_says_when_the_checks_for_an_acknowledgment_end() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let of = watched(&db, DeliveryOutcome::Completed, Duration::from_secs(3600)).await?;
    let id = of.job.to_string();
    db.waybill(&["explain", &id, "--full"])?.says(0, &["server again at ", "an answer until "]);
    assert!(looks(&db, of.job)?["until"].is_string());
    db.waybill(&["look", &id, "--wait", "0"])?.says(0, &["Due: "]);
    let look = taken(&db).await?.context("it is due")?;
    looked(&db, &look, NextLook::Never).await?;
    db.waybill(&["explain", &id, "--full"])?.says(0, &["No further check", "(1 check so far)"]);

    // Even after the checks have ended, a person can have the final name checked once more.
    db.waybill(&["look", &id, "--wait", "0"])?.says(0, &["Due: "]);
    let again = taken(&db).await?.context("it is due")?;
    assert!(again.last, "one look was asked for");
    looked(&db, &again, NextLook::Never).await?;
    assert_eq!(looks(&db, of.job)?["so_far"], 2);

    let last = watched(&db, DeliveryOutcome::Completed, Duration::ZERO).await?;
    db.waybill(&["explain", &last.job.to_string(), "--full"])?.says(0, &["last time at "]);
    Ok(())
}

#[tokio::test]
async fn rec_02_no_check_is_requested_for_a_job_that_has_sent_nothing_or_has_not_ended() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let look = |job: Uuid| db.waybill(&["look", &job.to_string()]);
    let queued = db.queued().await?;
    look(queued)?.says(4, &["NothingSent", "Queued"]);
    let of = db.attempt(queued).await?;
    look(of.job)?.says(4, &["NothingSent", "Running"]);
    assert_eq!(db.authorize(of).await?, waybill_store::Authorization::Authorized);
    look(of.job)?.says(4, &["NotEnded", "Delivering"]);
    assert!(db.finish(of, DeliveryOutcome::Failed(FailureReason::NotDelivered)).await?.is_written());
    let unbuilt = db.running().await?;
    let reason = FailureReason::BuildFailed;
    let ended =
        store::finish_failed(&db.worker, JobId(unbuilt.job), AttemptId(unbuilt.attempt), reason, "no rows").await?;
    assert!(ended.is_written());
    look(unbuilt.job)?.says(4, &["NothingSent", "Failed/BuildFailed"]);
    let canceled = db.queued().await?;
    db.waybill(&["cancel", &canceled.to_string()])?.says(0, &[]);
    look(canceled)?.says(4, &["NothingSent", "Canceled"]);
    assert!(looks(&db, canceled)?.is_null());
    look(Uuid::new_v4())?.says(3, &["NotFound"]);
    Ok(())
}
