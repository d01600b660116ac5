//! Removing an attempt's temporary file prevents a late publish, and can prove that the file was not delivered. These tests
//! cover each state in which a check can find the server, and when the file must not be removed.

use std::time::Duration;

use waybill_rules::job::evidence::{Answer, Evidence};
use waybill_rules::job::status::{EventKind, Role, Status};
use waybill_store as store;
use waybill_tests::sftp_server::{Action, Behaviour, Fault, Gate, RenameSteps, When};
use waybill_tests::{Plan, wait};
use waybill_upkeep::LookResult;

use super::replacements::reconciled_to_completed;
use super::{COMPLETED, NOT_DELIVERED, ONE_STEP, Scenario, UNKNOWN, agreed, renames};

/// An attempt that recovery has taken over while its RENAME was blocked before taking effect.
async fn cut_before(behaviour: Behaviour, plan: Plan) -> anyhow::Result<Scenario> {
    let mut scenario = Scenario::at(behaviour, plan, When::Before, Action::Rename).await?;
    assert_eq!(scenario.taken_over().await?.status, Status::OutcomeUnknown);
    Ok(scenario)
}

/// An attempt that recovery has taken over while its link request was blocked before taking effect.
async fn cut_before_link(contract: &str) -> anyhow::Result<Scenario> {
    let mut scenario = Scenario::at(Behaviour::default(), agreed(contract), When::Before, Action::Link).await?;
    assert_eq!(scenario.taken_over().await?.status, Status::OutcomeUnknown);
    Ok(scenario)
}

#[tokio::test]
async fn fen_05_removing_the_temporary_file_proves_not_delivered_and_the_old_process_publishes_nothing()
-> anyhow::Result<()> {
    let scenario = cut_before(renames(), agreed(ONE_STEP)).await?;
    let temporary = scenario.temporary().await?;
    assert_eq!(scenario.looked().await?, [LookResult::Removed]);
    assert_eq!(scenario.outcome().await?, UNKNOWN, "the first look after a removal concludes nothing by itself");
    scenario.looked().await?;
    assert_eq!(scenario.outcome().await?, NOT_DELIVERED);
    assert_eq!(scenario.detail(EventKind::Reconciled).await?["proof"]["conclusion"], "temporary_removed");
    scenario.gate.open();
    wait::until("the old process's publish", async || {
        let answered = scenario
            .evidence()
            .await?
            .into_iter()
            .any(|one| matches!(one, Evidence::Publish { answer: Answer::Refused { .. }, .. }));
        Ok(answered.then_some(()))
    })
    .await?;
    assert_eq!(scenario.server.read(&scenario.name()), None);
    assert_eq!(scenario.server.read(&temporary), None);
    assert_eq!(scenario.outcome().await?, NOT_DELIVERED);
    Ok(())
}

#[tokio::test]
async fn fen_06_a_publish_by_link_can_be_disproved_only_while_the_partner_keeps_final_names() -> anyhow::Result<()> {
    let keeps = format!("{ONE_STEP}\nkeeps_seconds = 3600");
    let scenario = cut_before_link(&keeps).await?;
    assert_eq!(scenario.looked().await?, [LookResult::Removed]);
    scenario.looked().await?;
    assert_eq!(scenario.outcome().await?, NOT_DELIVERED);

    let scenario = cut_before_link(ONE_STEP).await?;
    assert_eq!(scenario.looked().await?, [LookResult::Removed]);
    scenario.looked().await?;
    assert_eq!(scenario.outcome().await?, UNKNOWN, "without keeps a link may have been made and collected");

    let scenario = cut_before_link(&keeps).await?;
    assert_eq!(scenario.looked().await?, [LookResult::Removed]);
    scenario.host.ages(scenario.job, Duration::from_hours(2)).await?;
    scenario.looked().await?;
    assert_eq!(scenario.outcome().await?, UNKNOWN, "the look came after the time that final names are kept");
    Ok(())
}

#[tokio::test]
async fn fen_06_a_final_name_that_appears_after_the_removal_is_judged_like_any_other_evidence() -> anyhow::Result<()> {
    for (contract, outcome) in
        [(ONE_STEP.to_owned(), UNKNOWN), (format!("{ONE_STEP}\nname_and_size_identify = true"), COMPLETED)]
    {
        let scenario = cut_before(renames(), agreed(&contract)).await?;
        let bytes = scenario.server.read(&scenario.temporary().await?).unwrap_or_default();
        assert_eq!(scenario.looked().await?, [LookResult::Removed]);
        scenario.server.put(&scenario.name(), bytes)?;
        scenario.looked().await?;
        assert_eq!(scenario.outcome().await?, outcome, "{contract}");
    }
    Ok(())
}

#[tokio::test]
async fn fen_06_a_temporary_file_that_became_the_final_name_completes_the_job_if_files_are_published_whole()
-> anyhow::Result<()> {
    for (contract, outcome) in
        [(ONE_STEP, COMPLETED), ("may_remove_temporaries = true\none_name_space = true", UNKNOWN)]
    {
        let scenario = cut_before(renames(), agreed(contract)).await?;
        let temporary = scenario.temporary().await?;
        let bytes = scenario.server.read(&temporary).unwrap_or_default();
        scenario.server.put(&scenario.name(), bytes)?;
        scenario.server.collect(&temporary);
        scenario.looked().await?;
        assert_eq!((scenario.outcome().await?, scenario.removals().await?), (outcome, 0), "{contract}");
    }
    Ok(())
}

#[tokio::test]
async fn fen_06_the_temporary_file_is_not_removed_while_the_final_name_exists() -> anyhow::Result<()> {
    for (contract, outcome) in
        [(ONE_STEP.to_owned(), UNKNOWN), (format!("{ONE_STEP}\nname_and_size_identify = true"), COMPLETED)]
    {
        let scenario = cut_before(renames(), agreed(&contract)).await?;
        let temporary = scenario.temporary().await?;
        let bytes = scenario.server.read(&temporary).unwrap_or_default();
        scenario.server.put(&scenario.name(), bytes)?;
        scenario.looked().await?;
        assert_eq!(scenario.outcome().await?, outcome, "{contract}");
        assert!(scenario.server.read(&temporary).is_some(), "{contract}");
        assert_eq!(scenario.removals().await?, 0);
    }
    Ok(())
}

#[tokio::test]
async fn fen_06_the_outcome_stays_unknown_if_neither_the_temporary_nor_the_final_name_exists() -> anyhow::Result<()> {
    let scenario = cut_before(renames(), agreed(ONE_STEP)).await?;
    scenario.server.collect(&scenario.temporary().await?);
    assert_eq!(scenario.looked().await?, [LookResult::Open]);
    assert_eq!((scenario.outcome().await?, scenario.removals().await?), (UNKNOWN, 0));
    Ok(())
}

#[tokio::test]
async fn fen_06_fen_08_nothing_is_removed_unless_the_contract_allows_it_and_promises_one_name_space()
-> anyhow::Result<()> {
    for contract in [
        "publishes_whole = true\none_name_space = true\nrename_one_step = true",
        "publishes_whole = true\nmay_remove_temporaries = true\nrename_one_step = true",
    ] {
        let scenario = cut_before(renames(), agreed(contract)).await?;
        assert_eq!(scenario.looked().await?, [LookResult::Open], "{contract}");
        assert_eq!((scenario.outcome().await?, scenario.removals().await?), (UNKNOWN, 0), "{contract}");
    }
    Ok(())
}

#[tokio::test]
async fn fen_06_an_absence_counts_only_after_the_settle_time_both_before_and_after_the_removal() -> anyhow::Result<()> {
    let scenario = cut_before(renames(), agreed(&format!("{ONE_STEP}\nsettle_seconds = 600"))).await?;
    assert_eq!(scenario.looked().await?, [LookResult::Open], "a look within the settle time shows no absence");
    scenario.host.ages(scenario.job, Duration::from_secs(601)).await?;
    assert_eq!(scenario.looked().await?, [LookResult::Removed]);
    assert_eq!(scenario.looked().await?, [LookResult::Open], "nor does one within it after the removal");
    scenario.host.ages(scenario.job, Duration::from_secs(601)).await?;
    scenario.looked().await?;
    assert_eq!(scenario.outcome().await?, NOT_DELIVERED);
    Ok(())
}

#[tokio::test]
async fn fen_07_between_the_link_and_the_removal_of_a_two_step_rename_nothing_is_lost() -> anyhow::Result<()> {
    for collected in [false, true] {
        let two_steps = Behaviour { rename_steps: RenameSteps::LinkThenRemove, ..renames() };
        let contract = "publishes_whole = true\none_name_space = true\nmay_remove_temporaries = true";
        let mut scenario = Scenario::at(two_steps, agreed(contract), When::Between, Action::Rename).await?;
        let bytes = scenario.server.read(&scenario.name());
        assert!(bytes.is_some(), "the link was made");
        assert_eq!(scenario.taken_over().await?.status, Status::OutcomeUnknown);
        if collected {
            assert!(scenario.server.collect(&scenario.name()));
        }
        scenario.looked().await?;
        scenario.looked().await?;
        assert_eq!((scenario.outcome().await?, scenario.removals().await?), (UNKNOWN, 0), "collected: {collected}");
        scenario.gate.open();
        wait::until("the rename to be answered", async || {
            let answered = scenario.evidence().await?.iter().any(|one| matches!(one, Evidence::Receipt(_)));
            Ok(answered.then_some(()))
        })
        .await?;
        if !collected {
            assert_eq!(scenario.server.read(&scenario.name()), bytes, "a delivered file was lost");
            scenario.looked().await?;
            assert_eq!(scenario.outcome().await?, COMPLETED);
        }
        assert_ne!(scenario.outcome().await?, NOT_DELIVERED);
    }
    Ok(())
}

#[tokio::test]
async fn fen_11_the_intent_to_remove_is_recorded_before_the_server_is_asked() -> anyhow::Result<()> {
    let scenario = cut_before(renames(), agreed(ONE_STEP)).await?;
    let gate = scenario.server.hold(When::Before, Action::Remove);
    scenario.host.make_later_check_due(scenario.job).await?;
    let reconciler = scenario.host.reconciler().await?;
    let run = tokio::spawn(async move { reconciler.run_once().await });
    gate.reached().await?;
    let evidence = scenario.evidence().await?;
    assert!(matches!(evidence.last(), Some(Evidence::RemovalIntended { .. })), "{evidence:?}");
    gate.open();
    assert_eq!(run.await??, [LookResult::Removed]);
    let evidence = scenario.evidence().await?;
    assert!(
        matches!(evidence.last(), Some(Evidence::RemovalAnswered { answer: Answer::Acknowledged, .. })),
        "{evidence:?}"
    );
    Ok(())
}

#[tokio::test]
async fn fen_11_if_a_reconciler_crashes_after_its_removal_the_missing_file_proves_nothing() -> anyhow::Result<()> {
    let scenario = cut_before(renames(), agreed(ONE_STEP)).await?;
    let gate = scenario.server.hold(When::After, Action::Remove);
    scenario.host.make_later_check_due(scenario.job).await?;
    let reconciler = scenario.host.reconciler().await?;
    let run = tokio::spawn(async move { reconciler.run_once().await });
    gate.reached().await?;
    run.abort();
    sqlx::query("UPDATE looks SET expires_at = clock_timestamp() - interval '1 second' WHERE job_id = $1")
        .bind(scenario.job)
        .execute(&mut scenario.host.unguarded().await?)
        .await?;
    for _ in 0..2 {
        assert_eq!(scenario.looked().await?, [LookResult::Open]);
    }
    assert_eq!(scenario.outcome().await?, UNKNOWN);
    Ok(())
}

#[tokio::test]
async fn fen_11_only_one_of_two_reconcilers_removes_the_temporary_file() -> anyhow::Result<()> {
    let scenario = cut_before(renames(), agreed(ONE_STEP)).await?;
    scenario.host.make_later_check_due(scenario.job).await?;
    let (one, other) = (scenario.host.reconciler().await?, scenario.host.reconciler().await?);
    let (one, other) = tokio::join!(one.run_once(), other.run_once());
    let mut looked = one?;
    looked.extend(other?);
    assert_eq!(looked.iter().filter(|looked| **looked == LookResult::Removed).count(), 1, "{looked:?}");
    assert_eq!(scenario.removals().await?, 1);
    Ok(())
}

#[tokio::test]
async fn fen_11_no_removal_is_recorded_without_the_checks_lease_or_after_the_job_is_settled() -> anyhow::Result<()> {
    let scenario = cut_before(renames(), agreed(ONE_STEP)).await?;
    let pool = scenario.host.database.store(Role::Reconciler).await?;
    scenario.host.make_later_check_due(scenario.job).await?;
    let destinations = [waybill_tests::in_process_host::DESTINATION];
    let lease = Duration::from_secs(60);
    let look = store::claim_look(&pool, "one", &destinations, lease).await?.unwrap();
    assert_eq!(store::claim_look(&pool, "two", &destinations, lease).await?, None, "the look is leased");
    let another = store::DueLook { token: uuid::Uuid::new_v4(), ..look.clone() };
    assert!(!store::intend_removal(&pool, &another, "run", "x", lease).await?.is_written());
    assert!(store::intend_removal(&pool, &look, "run", "x", lease).await?.is_written());
    let expire = "UPDATE looks SET expires_at = clock_timestamp() - interval '1 second' WHERE job_id = $1";
    sqlx::query(expire).bind(scenario.job).execute(&mut scenario.host.unguarded().await?).await?;
    assert!(!store::intend_removal(&pool, &look, "run", "x", lease).await?.is_written(), "its lease ran out");
    let look = store::claim_look(&pool, "two", &destinations, lease).await?.unwrap();
    let settle = "UPDATE export_jobs SET status = 'Completed' WHERE id = $1";
    sqlx::query(settle).bind(scenario.job).execute(&mut scenario.host.unguarded().await?).await?;
    assert!(!store::intend_removal(&pool, &look, "run", "x", lease).await?.is_written(), "it is settled");
    Ok(())
}

#[tokio::test]
async fn fen_11_the_temporary_file_stays_if_a_person_settles_the_outcome_during_the_check() -> anyhow::Result<()> {
    let scenario = cut_before(renames(), agreed(ONE_STEP)).await?;
    let temporary = scenario.temporary().await?;
    let (gate, name) = (Gate::default(), temporary.clone());
    let held = gate.clone();
    scenario.server.hook(move |event| {
        let look = event.when == When::Before && event.action == Action::Stat && event.path.ends_with(&name);
        look.then(|| Fault::Wait(held.clone()))
    });
    scenario.host.make_later_check_due(scenario.job).await?;
    let reconciler = scenario.host.reconciler().await?;
    let run = tokio::spawn(async move { reconciler.run_once().await });
    gate.reached().await?;
    reconciled_to_completed(&scenario).await?;
    gate.open();
    assert_eq!(run.await??, [LookResult::Open]);
    assert_eq!(scenario.removals().await?, 0);
    assert!(scenario.server.read(&temporary).is_some());
    assert_eq!(scenario.outcome().await?, COMPLETED);
    Ok(())
}
