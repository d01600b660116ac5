//! A copy of the database is really promoted after its primary has committed more. Jobs there wait until a person accepts the
//! loss.

use std::time::Duration;

use waybill_rules::job::status::{Role, Status};
use waybill_store::take_over::{self, Resolution, Resolve};
use waybill_store::{self as store, DeliveryOutcome, HeldBack, LossAcceptance, LossAcceptanceOutcome, LossOf, Write};
use waybill_tests::failover::Server;
use waybill_tests::{Attempt, SeededDatabase};

use super::lineage::{by, never_fenced};

fn resolve(of: Attempt) -> Resolve {
    Resolve {
        take_over: by(of),
        resolution: Resolution::OutcomeUnknown,
        proof: serde_json::json!({}),
        look_after: Duration::from_secs(60),
        acknowledgment_within: None,
    }
}

async fn says(db: &SeededDatabase, of: LossOf, fences_intact: bool) -> anyhow::Result<()> {
    let corrector = db.pool(Role::Corrector).await?;
    let words =
        LossAcceptance { of, fences_intact, statement: "the last minute".to_owned(), accepted_by: "ines".to_owned() };
    let accepted = store::accept_loss(&corrector, words).await?;
    anyhow::ensure!(matches!(accepted, LossAcceptanceOutcome::Recorded { .. }), "{accepted:?}");
    Ok(())
}

#[tokio::test]
async fn ops_04_on_a_promoted_copy_no_job_continues_until_a_person_accepts_the_loss() -> anyhow::Result<()> {
    let primary = Server::primary().await?;
    let before = SeededDatabase::on(primary.database()).await?;
    let queued = before.queued().await?;
    let (silent, delivering, unfenced) =
        (before.running().await?, before.delivering().await?, before.delivering().await?);
    before.expire(unfenced).await?;
    let recovery = before.pool(Role::Recovery).await?;
    assert!(take_over::resolve(&recovery, resolve(unfenced)).await?.is_written());
    let copy = primary.copy().await?;

    // The primary continues. It claims and delivers the job that the copy has as queued, and publishes the job that the copy
    // has without a publish fence.
    let claimed = before.claimed(queued).await?;
    let delivered = Attempt { job: claimed.id, attempt: claimed.attempt };
    assert_eq!(before.authorize(delivered).await?, store::Authorization::Authorized);
    for of in [delivered, delivering] {
        assert!(before.intend(of).await?.is_written());
        assert!(before.finish(of, DeliveryOutcome::Completed).await?.is_written());
    }
    assert_eq!((primary.timeline().await?, before.found(queued).await?.status), (1, Status::Completed));
    let state = store::database_state(&before.pool(Role::Reader).await?).await?;
    primary.stop().await?;

    let promoted = copy.promote().await?;
    let after = SeededDatabase::on(promoted.database()).await?;
    let reader = after.pool(Role::Reader).await?;
    let there = store::database_state(&reader).await?;
    assert_eq!((there.system, there.timeline), (state.system, promoted.timeline().await?));
    assert!(there.timeline > state.timeline, "{there:?}");
    assert_eq!(there.held_back, HeldBack { queued: 1, owned: 2, unproven: 1 });

    let (recovery, reconciler) = (after.pool(Role::Recovery).await?, after.pool(Role::Reconciler).await?);
    let refused = store::claim(&after.worker, SeededDatabase::claim(queued, 1), None).await?;
    assert!(matches!(&refused, Write::Refused(found) if !found.history_known), "{refused:?}");
    after.expire(silent).await?;
    after.expire(delivering).await?;
    assert!(!take_over::requeue(&recovery, by(silent), 5).await?.is_written());
    assert!(!take_over::resolve(&recovery, resolve(delivering)).await?.is_written());
    assert!(!store::reconcile(&reconciler, never_fenced(unfenced)).await?.is_written());
    assert_eq!(store::database_state(&reader).await?.held_back, there.held_back);
    // A job that is created on the promoted copy waits too.
    assert!(!store::claim(&after.worker, SeededDatabase::claim(after.queued().await?, 1), None).await?.is_written());

    says(&after, LossOf::All { in_advance: false }, false).await?;
    assert_eq!(store::database_state(&reader).await?.held_back, HeldBack { queued: 0, owned: 0, unproven: 1 });
    assert!(store::claim(&after.worker, SeededDatabase::claim(queued, 1), None).await?.is_written());
    assert!(take_over::requeue(&recovery, by(silent), 5).await?.is_written());
    assert!(take_over::resolve(&recovery, resolve(delivering)).await?.is_written());
    // A publish fence may be among the lost commits, so its absence proves nothing.
    for of in [delivering, unfenced] {
        assert!(!store::reconcile(&reconciler, never_fenced(of)).await?.is_written());
    }
    says(&after, LossOf::Job(unfenced.job), true).await?;
    assert!(store::reconcile(&reconciler, never_fenced(unfenced)).await?.is_written());
    assert_eq!(after.found(delivering.job).await?.status, Status::OutcomeUnknown);
    promoted.stop().await
}
