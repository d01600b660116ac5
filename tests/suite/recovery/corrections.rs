use anyhow::Context;
use uuid::Uuid;
use waybill_rules::job::facts::Sha256;
use waybill_rules::job::status::{EventKind, FailureReason, Role, Status};
use waybill_store::{
    self as store, Authorization, CorrectedOutcome, Correction, CorrectionRefused, DeliveryOutcome, ReconciledOutcome,
    TakeOverKind,
};
use waybill_tests::Attempt;

use super::actors::{Actors, NOT_DELIVERED};

const TO_FAILED: CorrectedOutcome = CorrectedOutcome::ToFailed(FailureReason::NotDelivered);

async fn correct(
    actors: &Actors,
    of: Attempt,
    corrected: CorrectedOutcome,
) -> anyhow::Result<Result<(), CorrectionRefused>> {
    Ok(store::correct(&actors.corrector, actors.correction(of, corrected)).await?)
}

#[tokio::test]
async fn cor_01_a_named_person_corrects_once_in_either_direction_with_reason_and_evidence() -> anyhow::Result<()> {
    let actors = Actors::new().await?;
    for (outcome, corrected, back) in [
        (NOT_DELIVERED, CorrectedOutcome::ToCompleted, TO_FAILED),
        (DeliveryOutcome::Completed, TO_FAILED, CorrectedOutcome::ToCompleted),
    ] {
        let of = actors.ended(outcome).await?;
        assert_eq!(correct(&actors, of, corrected).await?, Ok(()));
        let found = actors.found(of.job).await?;
        assert!(found.is(corrected.status(), of.attempt), "{found:?}");
        assert_eq!(found.failure_reason, (corrected == TO_FAILED).then_some(FailureReason::NotDelivered));

        let (person, detail) = actors.detail(of.job, EventKind::Corrected).await?;
        assert_eq!(person.as_deref(), Some("rosa"));
        assert_eq!(detail["from"], corrected.recorded().as_str());
        assert_eq!(detail["to"], corrected.status().as_str());
        assert_eq!(detail["reason"], "the partner sent its log");
        assert_eq!(detail["evidence_ref"], "case 4711");

        assert_eq!(correct(&actors, of, back).await?, Err(CorrectionRefused::AlreadyCorrected), "the second one");
        assert!(actors.found(of.job).await?.is(corrected.status(), of.attempt), "changed nothing");
        assert!(matches!(correct(&actors, of, corrected).await?, Err(CorrectionRefused::NotAsRecorded(_))));
    }
    Ok(())
}

#[tokio::test]
async fn cor_01_a_correction_must_match_the_recorded_outcome_that_it_changes() -> anyhow::Result<()> {
    let actors = Actors::new().await?;
    let of = actors.ended(NOT_DELIVERED).await?;
    let other = Attempt { attempt: Uuid::new_v4(), ..of };
    assert!(matches!(
        correct(&actors, other, CorrectedOutcome::ToCompleted).await?,
        Err(CorrectionRefused::NotAsRecorded(_))
    ));
    let foreign = Correction { tenant: Uuid::new_v4(), ..actors.correction(of, CorrectedOutcome::ToCompleted) };
    assert_eq!(store::correct(&actors.corrector, foreign).await?, Err(CorrectionRefused::Absent));
    assert!(matches!(correct(&actors, of, TO_FAILED).await?, Err(CorrectionRefused::NotAsRecorded(_))));

    for of in [actors.running().await?, actors.intended().await?, actors.unknown(true).await?] {
        for corrected in [CorrectedOutcome::ToCompleted, TO_FAILED] {
            let refused = correct(&actors, of, corrected).await?;
            assert!(matches!(refused, Err(CorrectionRefused::NotAsRecorded(_))), "{refused:?}");
        }
    }

    let never = actors.silent(TakeOverKind::Exhaust).await?;
    assert!(actors.take_over(TakeOverKind::Exhaust, never, "run-1").await?.is_written());
    assert_eq!(correct(&actors, never, CorrectedOutcome::ToCompleted).await?, Err(CorrectionRefused::NeverAuthorized));
    // That holds even if the database may have lost commits.
    actors.forget_history(never.job).await?;
    assert_eq!(correct(&actors, never, CorrectedOutcome::ToCompleted).await?, Err(CorrectionRefused::NeverAuthorized));
    Ok(())
}

#[tokio::test]
async fn cor_01_fen_03_a_job_that_never_passed_the_fence_cannot_be_corrected_to_completed() -> anyhow::Result<()> {
    let actors = Actors::new().await?;
    let lost = actors.unknown(false).await?;
    assert!(actors.reconcile(lost, ReconciledOutcome::NeverFenced).await?.is_written());
    // It found the original's file at its baseline, and sent nothing.
    let original = actors.unknown(true).await?;
    let job = actors.replacement(original.job).await?;
    let found = Attempt { job, attempt: actors.claimed(job).await?.attempt };
    let authorized = actors.authorize_replacement(original.job, found, Sha256([8; 32])).await?;
    assert_eq!(authorized, Authorization::Authorized);
    assert!(actors.finish(found, DeliveryOutcome::Failed(FailureReason::OriginalDelivered)).await?.is_written());
    for of in [lost, found] {
        assert_eq!(correct(&actors, of, CorrectedOutcome::ToCompleted).await?, Err(CorrectionRefused::NeverPublished));
        assert!(actors.found(of.job).await?.is(Status::Failed, of.attempt));
    }
    // A fence that may have been lost proves nothing.
    actors.forget_history(lost.job).await?;
    assert_eq!(correct(&actors, lost, CorrectedOutcome::ToCompleted).await?, Ok(()));
    Ok(())
}

#[tokio::test]
async fn cor_01_of_two_corrections_at_once_one_is_recorded() -> anyhow::Result<()> {
    let actors = Actors::new().await?;
    let of = actors.ended(NOT_DELIVERED).await?;
    let held = actors.hold(Role::Corrector, of, EventKind::Corrected).await?;
    let run = || {
        let (pool, correction) = (actors.corrector.clone(), actors.correction(of, CorrectedOutcome::ToCompleted));
        tokio::spawn(async move { store::correct(&pool, correction).await })
    };
    let first = run();
    let correcting = actors.blocked_by(held.pid).await?;
    let second = run();
    actors.blocked_by(correcting).await?;
    held.roll_back().await?;
    assert_eq!(first.await??, Ok(()));
    assert!(
        matches!(second.await??, Err(CorrectionRefused::NotAsRecorded(found)) if found.status == Status::Completed)
    );
    Ok(())
}

#[tokio::test]
async fn cor_02_the_database_refuses_every_role_but_the_correctors() -> anyhow::Result<()> {
    let actors = Actors::new().await?;
    for (outcome, corrected) in
        [(NOT_DELIVERED, CorrectedOutcome::ToCompleted), (DeliveryOutcome::Completed, TO_FAILED)]
    {
        let of = actors.ended(outcome).await?;
        for role in Role::ALL.iter().filter(|role| **role != Role::Corrector) {
            let pool = actors.pool(*role).await?;
            let error = store::correct(&pool, actors.correction(of, corrected)).await.unwrap_err();
            assert!(matches!(error.code(), Some("42501" | "WB001")), "{role:?}: {error:?}");
        }
        // This statement has no event, so that the transition itself is what is refused.
        let bare = match corrected {
            CorrectedOutcome::ToCompleted => "status = 'Completed', failure_reason = NULL",
            CorrectedOutcome::ToFailed(_) => "status = 'Failed', failure_reason = 'NotDelivered'",
        };
        let bare = format!("UPDATE export_jobs SET {bare} WHERE id = '{}'", of.job);
        for (role, code) in [
            (Role::Worker, "WB001"),
            (Role::Recovery, "WB001"),
            (Role::Reconciler, "WB001"),
            (Role::Owner, "WB001"),
            (Role::Api, "42501"),
            (Role::Dispatcher, "42501"),
            (Role::Reader, "42501"),
        ] {
            assert_eq!(actors.refused(role, &bare).await?, code, "{role:?}");
        }
        assert!(actors.found(of.job).await?.is(corrected.recorded(), of.attempt));
    }
    Ok(())
}

#[tokio::test]
async fn cor_03_a_failed_replacement_cannot_be_corrected_while_another_replacement_is_open() -> anyhow::Result<()> {
    let actors = Actors::new().await?;
    let original = actors.unknown(true).await?;
    let first = actors.replacement_under_way(original.job, Sha256([8; 32])).await?;
    actors.finish(first, NOT_DELIVERED).await?.written().context("finished")?;
    let second = actors.replacement(original.job).await?;

    let refused = correct(&actors, first, CorrectedOutcome::ToCompleted).await?.unwrap_err();
    assert_eq!(refused, CorrectionRefused::SlotTaken);
    assert!(actors.found(first.job).await?.is(Status::Failed, first.attempt));
    assert!(!actors.kinds(first.job).await?.contains(&EventKind::Corrected));

    actors.cancel(second).await?;
    assert_eq!(correct(&actors, first, CorrectedOutcome::ToCompleted).await?, Ok(()), "once the slot is free");
    Ok(())
}

#[tokio::test]
async fn rec_03_a_correction_keeps_a_failure_reason_exactly_when_the_status_is_failed() -> anyhow::Result<()> {
    let actors = Actors::new().await?;
    let completed = actors.ended(DeliveryOutcome::Completed).await?;
    let failed = actors.ended(NOT_DELIVERED).await?;
    let mut corrector = actors.login(Role::Corrector).await?;
    let mut run = async |of: Attempt, from: &str, to: &str, reason: Option<&str>| {
        sqlx::query(include_str!("../../../host/store/src/outcomes/correct.sql"))
            .bind(actors.tenant)
            .bind(of.job)
            .bind(of.attempt)
            .bind(from)
            .bind(to)
            .bind(reason)
            .bind("rosa")
            .bind(serde_json::json!({}))
            .fetch_optional(&mut corrector)
            .await
    };
    for reason in [None, Some("BecauseISaySo")] {
        let error = run(completed, "Completed", "Failed", reason).await.unwrap_err();
        let constraint = error.as_database_error().and_then(|error| error.constraint()).map(str::to_owned);
        assert!(constraint.is_some_and(|name| name.starts_with("ck_export_jobs_failure")), "{error:?}");
    }
    for (from, to) in [("Completed", "Completed"), ("Completed", "OutcomeUnknown"), ("Completed", "Queued")] {
        assert!(run(completed, from, to, Some("NotDelivered")).await?.is_none(), "{from} to {to}");
    }
    assert!(actors.found(completed.job).await?.is(Status::Completed, completed.attempt));
    assert!(run(failed, "Failed", "Completed", Some("NotDelivered")).await?.is_some(), "a code is dropped with Failed");
    assert_eq!(actors.found(failed.job).await?.failure_reason, None);
    Ok(())
}

#[tokio::test]
async fn rec_03_every_role_must_set_a_failure_reason_exactly_when_the_status_is_failed() -> anyhow::Result<()> {
    let actors = Actors::new().await?;
    let (running, delivering) = (actors.running().await?, actors.delivering().await?);
    let (unknown, failed) = (actors.unknown(true).await?, actors.ended(NOT_DELIVERED).await?);
    let lease = ", lease_expires_at = NULL";
    for (role, of, set) in [
        (Role::Worker, running, format!("status = 'Failed'{lease}")),
        (Role::Recovery, running, format!("status = 'Failed'{lease}")),
        (Role::Worker, delivering, format!("status = 'Failed'{lease}")),
        (Role::Worker, delivering, format!("status = 'OutcomeUnknown', failure_reason = 'NotDelivered'{lease}")),
        (Role::Recovery, delivering, format!("status = 'Completed', failure_reason = 'NotDelivered'{lease}")),
        (Role::Reconciler, unknown, "status = 'Failed'".to_owned()),
        (Role::Reconciler, unknown, "status = 'Completed', failure_reason = 'NotDelivered'".to_owned()),
        (Role::Corrector, unknown, "status = 'Failed'".to_owned()),
        (Role::Corrector, failed, "status = 'Completed'".to_owned()),
    ] {
        let statement = format!("UPDATE export_jobs SET {set} WHERE id = '{}'", of.job);
        assert_eq!(actors.refused(role, &statement).await?, "23514", "{role:?}: {set}");
    }
    Ok(())
}
