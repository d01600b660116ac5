//! Recovery mode, after the database may have lost commits: which jobs wait, and which of them a person's acceptance of the
//! loss lets continue.

use std::time::Duration;

use anyhow::Context;
use uuid::Uuid;
use waybill_rules::ids::{JobId, TenantId};
use waybill_rules::job::status::{CancellationOutcome, Role, Status};
use waybill_store::take_over::{self, Resolution, Resolve, TakeOver};
use waybill_store::{
    self as store, Cancellation, HeldBack, LossAcceptance, LossAcceptanceOutcome, LossOf, Pool, Write,
};
use waybill_tests::{Attempt, SeededDatabase};

fn words(of: LossOf, fences_intact: bool) -> LossAcceptance {
    LossAcceptance { of, fences_intact, statement: "the last minute".to_owned(), accepted_by: "ines".to_owned() }
}

/// Simulates a promotion, by marking everything so far as written on the previous timeline. Only the superuser can change
/// rows like that.
async fn forget(db: &SeededDatabase) -> anyhow::Result<()> {
    let mut admin = db.database.admin().await?.acquire().await?.detach();
    for statement in [
        "SET session_replication_role = replica",
        "UPDATE export_jobs SET known_timeline = known_timeline - 1",
        "UPDATE accepted_losses SET timeline = timeline - 1",
    ] {
        sqlx::query(statement).execute(&mut admin).await?;
    }
    Ok(())
}

async fn is_claimed(db: &SeededDatabase, job: Uuid) -> anyhow::Result<bool> {
    match store::claim(&db.worker, SeededDatabase::claim(job, 1), None).await? {
        Write::Written(_) => Ok(true),
        Write::Refused(found) => {
            assert!(!found.history_known, "refused for another reason");
            Ok(false)
        }
        Write::Absent => anyhow::bail!("no such job"),
    }
}

pub fn by(of: Attempt) -> TakeOver {
    TakeOver { job: of.job, attempt: of.attempt, run: Uuid::new_v4().to_string() }
}

/// `OutcomeUnknown` without a publish fence.
async fn unfenced(db: &SeededDatabase, recovery: &Pool) -> anyhow::Result<Attempt> {
    let of = db.delivering().await?;
    db.expire(of).await?;
    let resolve = Resolve {
        take_over: by(of),
        resolution: Resolution::OutcomeUnknown,
        proof: serde_json::json!({}),
        look_after: Duration::from_secs(60),
        acknowledgment_within: None,
    };
    take_over::resolve(recovery, resolve).await?.written().context("the takeover")?;
    Ok(of)
}

pub fn never_fenced(of: Attempt) -> store::Reconciliation {
    store::Reconciliation {
        job: of.job,
        attempt: of.attempt,
        conclusion: store::ReconciledOutcome::NeverFenced,
        proof: serde_json::json!({}),
        run: Uuid::new_v4().to_string(),
        look_after: Duration::from_secs(60),
        acknowledgment_within: None,
    }
}

#[tokio::test]
async fn ops_04_accepting_the_loss_for_one_job_resumes_that_job_and_accepting_it_for_all_resumes_the_rest()
-> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let (corrector, reader) = (db.pool(Role::Corrector).await?, db.pool(Role::Reader).await?);
    let (one, other) = (db.queued().await?, db.queued().await?);
    db.running().await?;
    assert_eq!(store::database_state(&reader).await?.held_back, HeldBack::default());
    forget(&db).await?;
    let state = store::database_state(&reader).await?;
    assert_eq!(state.held_back, HeldBack { queued: 2, owned: 1, unproven: 0 });
    assert!(!is_claimed(&db, one).await? && !is_claimed(&db, other).await?);

    let (system, timeline) = (state.system, state.timeline);
    let recorded = LossAcceptanceOutcome::Recorded { system, timeline };
    assert_eq!(store::accept_loss(&corrector, words(LossOf::Job(one), false)).await?, recorded);
    assert!(is_claimed(&db, one).await? && !is_claimed(&db, other).await?);
    assert_eq!(store::accept_loss(&corrector, words(LossOf::All { in_advance: false }, false)).await?, recorded);
    assert!(is_claimed(&db, other).await?);
    assert_eq!(store::database_state(&reader).await?.held_back, HeldBack::default());
    Ok(())
}

#[tokio::test]
async fn ops_04_an_acceptance_is_recorded_only_for_a_job_that_may_have_lost_commits() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let corrector = db.pool(Role::Corrector).await?;
    let lost = db.queued().await?;
    forget(&db).await?;
    let kept = db.queued().await?;
    assert_eq!(
        store::accept_loss(&corrector, words(LossOf::Job(kept), true)).await?,
        LossAcceptanceOutcome::NothingLost
    );
    let nobody = Uuid::new_v4();
    assert_eq!(
        store::accept_loss(&corrector, words(LossOf::Job(nobody), true)).await?,
        LossAcceptanceOutcome::NoSuchJob
    );
    assert!(matches!(
        store::accept_loss(&corrector, words(LossOf::Job(lost), true)).await?,
        LossAcceptanceOutcome::Recorded { .. }
    ));
    Ok(())
}

#[tokio::test]
async fn ops_04_an_acceptance_that_is_not_needed_or_has_no_statement_is_not_recorded() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let corrector = db.pool(Role::Corrector).await?;
    let job = db.queued().await?;
    let all = LossOf::All { in_advance: false };
    assert_eq!(store::accept_loss(&corrector, words(all, true)).await?, LossAcceptanceOutcome::NothingLost);
    assert_eq!(
        store::accept_loss(&corrector, words(LossOf::Job(job), true)).await?,
        LossAcceptanceOutcome::NothingLost
    );
    assert_eq!(
        store::accept_loss(&corrector, words(LossOf::Job(Uuid::new_v4()), true)).await?,
        LossAcceptanceOutcome::NoSuchJob
    );
    let silent = LossAcceptance { statement: "  ".to_owned(), ..words(all, true) };
    assert_eq!(store::accept_loss(&corrector, silent).await?, LossAcceptanceOutcome::WordsMissing);
    assert_eq!(db.count("SELECT count(*) FROM accepted_losses").await?, 0);
    let in_advance = LossOf::All { in_advance: true };
    assert!(matches!(
        store::accept_loss(&corrector, words(in_advance, true)).await?,
        LossAcceptanceOutcome::Recorded { .. }
    ));
    assert!(store::database_state(&db.pool(Role::Reader).await?).await?.in_advance, "said before a failover");
    Ok(())
}

#[tokio::test]
async fn ops_04_a_takeover_needs_an_acceptance_and_a_missing_fence_is_proof_only_if_fences_are_declared_intact()
-> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let (corrector, reader) = (db.pool(Role::Corrector).await?, db.pool(Role::Reader).await?);
    let (recovery, reconciler) = (db.pool(Role::Recovery).await?, db.pool(Role::Reconciler).await?);
    let (silent, unfenced) = (db.running().await?, unfenced(&db, &recovery).await?);
    db.expire(silent).await?;
    forget(&db).await?;
    let held_back = store::database_state(&reader).await?.held_back;
    assert_eq!(held_back, HeldBack { queued: 0, owned: 1, unproven: 1 });
    let never_fenced = || never_fenced(unfenced);
    assert!(!take_over::requeue(&recovery, by(silent), 5).await?.is_written());
    assert!(!store::reconcile(&reconciler, never_fenced()).await?.is_written());

    let all = LossOf::All { in_advance: false };
    assert!(matches!(store::accept_loss(&corrector, words(all, false)).await?, LossAcceptanceOutcome::Recorded { .. }));
    assert!(take_over::requeue(&recovery, by(silent), 5).await?.is_written());
    assert!(!store::reconcile(&reconciler, never_fenced()).await?.is_written(), "a fence may be among what was lost");
    assert_eq!(store::database_state(&reader).await?.held_back.unproven, 1);
    assert!(matches!(
        store::accept_loss(&corrector, words(LossOf::Job(unfenced.job), true)).await?,
        LossAcceptanceOutcome::Recorded { .. }
    ));
    assert!(store::reconcile(&reconciler, never_fenced()).await?.is_written());
    Ok(())
}

#[tokio::test]
async fn ops_04_an_acceptance_given_in_advance_lets_jobs_continue_after_the_next_failover() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let (corrector, reader) = (db.pool(Role::Corrector).await?, db.pool(Role::Reader).await?);
    let job = db.queued().await?;
    let in_advance = words(LossOf::All { in_advance: true }, true);
    assert!(matches!(store::accept_loss(&corrector, in_advance).await?, LossAcceptanceOutcome::Recorded { .. }));
    forget(&db).await?;
    assert_eq!(store::database_state(&reader).await?.held_back, HeldBack::default());
    assert!(is_claimed(&db, job).await?);
    Ok(())
}

#[tokio::test]
async fn ops_04_a_fence_that_may_be_lost_stays_in_doubt_until_an_acceptance_names_that_job() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let corrector = db.pool(Role::Corrector).await?;
    let (recovery, reconciler) = (db.pool(Role::Recovery).await?, db.pool(Role::Reconciler).await?);
    let lost = unfenced(&db, &recovery).await?;
    forget(&db).await?;
    let later = unfenced(&db, &recovery).await?;
    let says = async |of: LossOf, fences_intact: bool| -> anyhow::Result<()> {
        let accepted = store::accept_loss(&corrector, words(of, fences_intact)).await?;
        anyhow::ensure!(matches!(accepted, LossAcceptanceOutcome::Recorded { .. }), "{accepted:?}");
        Ok(())
    };
    says(LossOf::All { in_advance: false }, false).await?;
    // A broader acceptance does not remove the doubt, neither after the same failover nor after the next one.
    for promoted in [false, true] {
        if promoted {
            forget(&db).await?;
        }
        says(LossOf::All { in_advance: true }, true).await?;
        assert!(!store::reconcile(&reconciler, never_fenced(lost)).await?.is_written(), "promoted again: {promoted}");
        assert_eq!(store::open_attempts(&db.api, TenantId(db.tenant), JobId(lost.job)).await?.len(), 1);
    }
    // A job that was written after the loss cannot have lost its fence.
    assert!(store::reconcile(&reconciler, never_fenced(later)).await?.is_written());
    says(LossOf::Job(lost.job), true).await?;
    assert!(store::reconcile(&reconciler, never_fenced(lost)).await?.is_written());
    Ok(())
}

#[tokio::test]
async fn can_01_ops_04_a_job_whose_claim_the_database_may_have_lost_cannot_be_canceled() -> anyhow::Result<()> {
    let db = SeededDatabase::new().await?;
    let corrector = db.pool(Role::Corrector).await?;
    let job = db.queued().await?;
    forget(&db).await?;
    let request = db.cancellation(job);
    let answer = store::request_cancellation(&db.api, request.clone()).await?;
    assert_eq!((answer, db.found(job).await?.status), (Cancellation::HistoryUnknown, Status::Queued));
    assert_eq!(db.count("SELECT count(*) FROM cancellation_requests").await?, 0);
    let accepted = store::accept_loss(&corrector, words(LossOf::Job(job), false)).await?;
    assert!(matches!(accepted, LossAcceptanceOutcome::Recorded { .. }));
    let Cancellation::Recorded(canceled) = store::request_cancellation(&db.api, request).await? else {
        anyhow::bail!("not recorded")
    };
    assert_eq!(canceled.outcome, CancellationOutcome::CanceledWhileQueued);
    Ok(())
}
