//! Each statement is safe by itself. A write checks its conditions again even after an earlier lock has checked them, and
//! after a lost reply only the caller's own record counts as success.

use std::sync::Arc;

use sqlx::Executor as _;
use waybill_rules::job::status::{FailureReason, Role, Status};
use waybill_store::{
    self as store, Cancellation, CorrectedOutcome, Correction, DeliveryOutcome, OutcomeDecision, TakeOverKind, Write,
};
use waybill_tests::proxy::{Fault, Moment, Rewrite};
use waybill_tests::{Proxy, SeededDatabase};

use super::{Stage, another_tenant, bring, everything};
use crate::recovery::actors::Actors;

const TO_FAILED: CorrectedOutcome = CorrectedOutcome::ToFailed(FailureReason::NotDelivered);

/// A proxy that rewrites the statement which locks a job for a cancellation, so that it returns a false state.
fn lying(actors: &Actors, truth: &'static str, lie: String) -> anyhow::Result<Proxy> {
    let rewrite: Rewrite = Arc::new(move |sql| {
        let locks = sql.starts_with("-- store::request_cancellation\n");
        (locks && sql.contains(truth)).then(|| sql.replace(truth, &lie))
    });
    Proxy::start(actors.database.address(), Some(rewrite))
}

#[tokio::test]
async fn can_01_a_cancellation_writes_nothing_if_the_row_differs_from_what_its_lock_returned() -> anyhow::Result<()> {
    let actors = Actors::new().await?;
    let (tenant, _) = another_tenant(&actors).await?;
    // Each case has the job's true stage, the rewrite that falsifies the lock's result, and the tenant that asks.
    let theirs = ("tenant_id = $2", "$2::uuid IS NOT NULL");
    let cases = [
        (Stage::Running, ("SELECT status,", "SELECT 'Queued'::text AS status,"), actors.tenant),
        (Stage::Queued, ("SELECT status,", "SELECT 'Running'::text AS status,"), actors.tenant),
        (Stage::Delivering, ("SELECT status,", "SELECT 'Running'::text AS status,"), actors.tenant),
        (Stage::Stopping, ("stop_request_id,", "NULL::uuid AS stop_request_id,"), actors.tenant),
        (Stage::Queued, theirs, tenant),
        (Stage::Running, theirs, tenant),
    ];
    for (stage, (what, instead), tenant) in cases {
        let line = lying(&actors, what, instead.to_owned())?;
        let api = line.store(&actors.database, Role::Api).await?;
        let of = bring(&actors, &actors.new_job(), stage).await?;
        let before = everything(&actors).await?;
        let request = store::CancellationRequest { tenant, ..actors.cancellation(of.job) };
        let answer = store::request_cancellation(&api, request).await?;
        assert_eq!(answer, Cancellation::Busy, "{stage:?}, {instead}");
        assert!(everything(&actors).await? == before, "{stage:?}, {instead}");
    }
    Ok(())
}

#[tokio::test]
async fn lst_01_after_a_lost_reply_only_the_callers_own_correction_counts_as_success() -> anyhow::Result<()> {
    let actors = Actors::new().await?;
    let line = Proxy::before(&actors.database)?;
    let corrector = line.store(&actors.database, Role::Corrector).await?;
    let one = actors.ended(DeliveryOutcome::Completed).await?;
    let other = actors.ended(DeliveryOutcome::Completed).await?;
    store::correct(&corrector, actors.correction(one, TO_FAILED)).await??;

    // The earlier correction has the same reason, but is for another job.
    let struck = line.at("correct", Fault::cut(Moment::Before));
    let answer = store::correct(&corrector, actors.correction(other, TO_FAILED)).await;
    assert!(struck.has_happened() && !matches!(answer, Ok(Ok(()))), "{answer:?}");
    assert_eq!(actors.status(other.job).await?, Status::Completed);

    // The earlier correction is for the same job and by the same person, but has another reason.
    let Correction { decision, .. } = actors.correction(one, TO_FAILED);
    let decision = OutcomeDecision::new(decision.by(), "something else", "ticket 2")?;
    let struck = line.at("correct", Fault::cut(Moment::After));
    let answer = store::correct(&corrector, Correction { decision, ..actors.correction(one, TO_FAILED) }).await;
    assert!(struck.has_happened() && !matches!(answer, Ok(Ok(()))), "{answer:?}");
    Ok(())
}

#[tokio::test]
async fn lst_01_after_a_lost_reply_only_the_attempts_own_release_counts_as_success() -> anyhow::Result<()> {
    let actors = Actors::new().await?;
    let line = Proxy::before(&actors.database)?;
    let worker = line.store(&actors.database, Role::Worker).await?;
    let released = bring(&actors, &actors.new_job(), Stage::Running).await?;
    assert!(store::release(&worker, SeededDatabase::release(released), true).await?.is_written());
    let of = bring(&actors, &actors.new_job(), Stage::Running).await?;
    let struck = line.at("release", Fault::cut(Moment::Before));
    let answer = store::release(&worker, SeededDatabase::release(of), true).await;
    assert!(struck.has_happened() && !matches!(answer, Ok(Write::Written(_))), "{answer:?}");
    assert_eq!(actors.status(of.job).await?, Status::Running);
    Ok(())
}

#[tokio::test]
async fn rcv_03_a_takeover_that_stops_a_job_checks_by_itself_that_the_job_is_running() -> anyhow::Result<()> {
    let actors = Actors::new().await?;
    let of = bring(&actors, &actors.new_job(), Stage::Delivering).await?;
    // The constraints forbid a Delivering job with a stop request. If one existed, its file might be on its way, so it must
    // not be stopped.
    let mut admin = actors.database.admin().await?.acquire().await?.detach();
    admin
        .execute(
            "ALTER TABLE export_jobs DROP CONSTRAINT ck_export_jobs;
             SET session_replication_role = replica;
             UPDATE export_jobs SET stop_request_id = gen_random_uuid();",
        )
        .await?;
    actors.expire(of).await?;
    let before = everything(&actors).await?;
    let answer = actors.take_over(TakeOverKind::Stop, of, "run-1").await?;
    assert!(matches!(answer, Write::Refused(_)), "{answer:?}");
    assert!(everything(&actors).await? == before);
    Ok(())
}
