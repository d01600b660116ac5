//! A publish that the partner's server refuses: when that proves that nothing was delivered, and when it does not.

use waybill_rules::job::evidence::Answer;
use waybill_rules::job::status::{EventKind, Status};
use waybill_tests::sftp_server::{Action, Behaviour, Fault, When};
use waybill_upkeep::LookResult;

use super::{NOT_DELIVERED, ONE_STEP, Scenario, UNKNOWN, agreed, renames};

/// What else happens along with the refusal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Beside {
    Nothing,
    /// The server performs the publish, but reports a failure.
    ItTookEffect,
    /// Our temporary file is there with another size afterwards.
    TemporaryOfAnotherSize,
    /// Afterwards the server does not show the final name.
    NameNotShown,
}

const REFUSED: u8 = 4;
const PERMISSION_DENIED: u8 = 3;
const TWO_STEPS: &str = "publishes_whole = true\none_name_space = true\nmay_remove_temporaries = true";

async fn refused(behaviour: Behaviour, contract: &str, beside: Beside) -> anyhow::Result<Scenario> {
    let at = if beside == Beside::ItTookEffect { When::After } else { When::Before };
    let mut refused = false;
    Scenario::ended(behaviour, agreed(contract), move |name, event| {
        let final_name = event.path.ends_with(name);
        let publish = final_name && matches!(event.action, Action::Rename | Action::Link);
        if publish && event.when == at {
            refused = true;
            return Some(Fault::refuse(REFUSED, "not today"));
        }
        if !refused || event.when != When::Before || event.action != Action::Stat {
            return None;
        }
        match (beside, final_name) {
            (Beside::TemporaryOfAnotherSize, false) => Some(Fault::ReportSize(1)),
            (Beside::NameNotShown, true) => Some(Fault::refuse(PERMISSION_DENIED, "hidden")),
            _ => None,
        }
    })
    .await
}

#[tokio::test]
async fn del_03_a_refused_publish_that_changed_nothing_is_not_delivered() -> anyhow::Result<()> {
    let kept = format!("{TWO_STEPS}\nkeeps_seconds = 3600");
    for (behaviour, contract) in
        [(renames(), ONE_STEP), (renames(), kept.as_str()), (Behaviour::default(), kept.as_str())]
    {
        let scenario = refused(behaviour, contract, Beside::Nothing).await?;
        assert_eq!(scenario.outcome().await?, NOT_DELIVERED, "{contract}");
        assert_eq!(scenario.detail(EventKind::Finished).await?["proof"]["code"], "refused_and_unchanged", "{contract}");
        assert_eq!(scenario.server.read(&scenario.name()), None);
        // The publish can no longer take effect, so the worker removes its temporary file.
        assert_eq!(scenario.until_removal().await?, Answer::Acknowledged, "{contract}");
        assert_eq!(scenario.server.read(&scenario.temporary().await?), None);
    }
    Ok(())
}

#[tokio::test]
async fn del_03_a_refused_two_step_publish_proves_nothing_unless_the_partner_keeps_final_names() -> anyhow::Result<()> {
    let collected = format!("{TWO_STEPS}\nkeeps_seconds = 3600\ncollects = true");
    for (behaviour, contract) in
        [(renames(), TWO_STEPS), (Behaviour::default(), ONE_STEP), (renames(), collected.as_str())]
    {
        let scenario = refused(behaviour, contract, Beside::Nothing).await?;
        assert_eq!(scenario.outcome().await?, UNKNOWN, "{contract}");
        assert_eq!(scenario.detail(EventKind::Finished).await?["proof"]["code"], "not_one_step", "{contract}");
        // The worker must not remove a temporary file that may still be published.
        assert_eq!(scenario.removals().await?, 0, "{contract}");
    }
    Ok(())
}

#[tokio::test]
async fn del_03_a_refused_publish_is_unknown_if_anything_on_the_server_has_changed() -> anyhow::Result<()> {
    for (beside, code) in [
        (Beside::ItTookEffect, "not_as_before"),
        (Beside::TemporaryOfAnotherSize, "temporary_not_whole"),
        (Beside::NameNotShown, "not_visible"),
    ] {
        let scenario = refused(renames(), ONE_STEP, beside).await?;
        assert_eq!(scenario.outcome().await?, UNKNOWN, "{beside:?}");
        assert_eq!(scenario.detail(EventKind::Finished).await?["proof"]["code"], code, "{beside:?}");
    }
    Ok(())
}

#[tokio::test]
async fn del_03_a_refused_publish_is_unknown_if_its_temporary_file_is_gone() -> anyhow::Result<()> {
    let scenario = Scenario::at(renames(), agreed(ONE_STEP), When::Before, Action::Rename).await?;
    // Somebody takes the file away, and the server has nothing to rename any more.
    assert!(scenario.server.collect(&scenario.temporary().await?));
    scenario.gate.open();
    scenario.host.until_ended(scenario.job).await?;
    assert_eq!(scenario.outcome().await?, UNKNOWN);
    assert_eq!(scenario.detail(EventKind::Finished).await?["proof"]["code"], "temporary_not_whole");
    Ok(())
}

#[tokio::test]
async fn del_09_a_removal_that_the_server_did_not_confirm_is_recorded_as_attempted() -> anyhow::Result<()> {
    for fault in [Fault::refuse(REFUSED, "not today"), Fault::Cut] {
        let mut refused = false;
        let removal = fault.clone();
        let scenario = Scenario::ended(renames(), agreed(ONE_STEP), move |name, event| {
            if event.when != When::Before {
                return None;
            }
            if event.action == Action::Rename && event.path.ends_with(name) {
                refused = true;
                return Some(Fault::refuse(REFUSED, "not today"));
            }
            (refused && event.action == Action::Remove).then(|| removal.clone())
        })
        .await?;
        assert_eq!(scenario.outcome().await?, NOT_DELIVERED, "{fault:?}");
        let answer = scenario.until_removal().await?;
        match fault {
            Fault::Cut => assert!(matches!(answer, Answer::Unanswered { .. }), "{answer:?}"),
            _ => assert!(
                matches!(answer, Answer::Refused { code: Some(code), .. } if code == u32::from(REFUSED)),
                "{answer:?}"
            ),
        }
        let temporary = scenario.temporary().await?;
        assert!(scenario.server.read(&temporary).is_some(), "{fault:?}");
        assert_eq!(scenario.removals().await?, 1, "{fault:?}: asked once");
    }
    Ok(())
}

/// The publish is refused, and the server cannot be checked at that moment. A later check settles the job, and cleans up as
/// the worker would have.
#[tokio::test]
async fn del_09_a_later_check_that_proves_a_refused_publish_also_removes_the_temporary_file() -> anyhow::Result<()> {
    for leave in [true, false] {
        let contract =
            if leave { ONE_STEP.to_owned() } else { ONE_STEP.replace("may_remove_temporaries = true\n", "") };
        let mut refused = false;
        let scenario = Scenario::ended(renames(), agreed(&contract), move |name, event| {
            if event.when == When::Before && event.action == Action::Rename && event.path.ends_with(name) {
                refused = true;
                return Some(Fault::refuse(REFUSED, "not today"));
            }
            (refused && matches!(event.action, Action::Stat | Action::RealPath)).then_some(Fault::Cut)
        })
        .await?;
        assert_eq!(scenario.outcome().await?, UNKNOWN);
        scenario.server.clear_hooks();
        assert_eq!(scenario.looked().await?, [LookResult::Reconciled(Status::Failed)]);
        assert_eq!(scenario.outcome().await?, NOT_DELIVERED);
        assert_eq!(scenario.detail(EventKind::Reconciled).await?["proof"]["conclusion"], "refused_and_unchanged");
        let left = scenario.server.read(&scenario.temporary().await?).is_some();
        assert_eq!((left, scenario.removals().await?), (!leave, usize::from(leave)));
        if leave {
            assert_eq!(scenario.until_removal().await?, Answer::Acknowledged);
        }
    }
    Ok(())
}
