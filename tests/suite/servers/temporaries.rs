//! What becomes of the temporary file. It is removed if the contract allows that, and otherwise its name is recorded and it
//! stays. After an unanswered publish, only the reconciler may remove it.

use waybill_rules::job::evidence::{Answer, Evidence, Receipt};
use waybill_rules::job::facts::Found;
use waybill_tests::sftp_server::{Action, Behaviour, Fault, When};
use waybill_upkeep::LookResult;

use crate::settling::{COMPLETED, NOT_DELIVERED, ONE_STEP, Scenario, UNKNOWN, agreed, renames};

const NO_REMOVAL: &str = "publishes_whole = true\none_name_space = true\nrename_one_step = true";

/// Refuses the close of the delivery's temporary file, or its publish.
async fn broken(contract: &str, publish: bool) -> anyhow::Result<Scenario> {
    Scenario::ended(renames(), agreed(contract), move |name, event| {
        let here = if publish {
            event.action == Action::Rename && event.path.ends_with(name)
        } else {
            event.action == Action::Close && event.path.ends_with("part")
        };
        (here && event.when == When::Before).then(|| Fault::refuse(4, "not today"))
    })
    .await
}

/// True if the receipt records the temporary file as present.
fn named(receipt: &Receipt, temporary: &str) -> bool {
    let seen = receipt.temporary.as_ref();
    seen.is_some_and(|look| look.at == temporary && matches!(look.found, Found::Present(_)))
}

#[tokio::test]
async fn del_09_the_temporary_file_of_a_failed_delivery_is_removed_if_the_contract_allows_it() -> anyhow::Result<()> {
    for publish in [false, true] {
        let scenario = broken(ONE_STEP, publish).await?;
        assert_eq!(scenario.outcome().await?, NOT_DELIVERED);
        assert_eq!(scenario.until_removal().await?, Answer::Acknowledged, "publish: {publish}");
        assert_eq!((scenario.server.read(&scenario.temporary().await?), scenario.removals().await?), (None, 1));
    }
    Ok(())
}

#[tokio::test]
async fn del_09_the_temporary_file_of_a_failed_delivery_is_recorded_and_left_if_the_contract_forbids_removal()
-> anyhow::Result<()> {
    for publish in [false, true] {
        let mut scenario = broken(NO_REMOVAL, publish).await?;
        assert_eq!(scenario.outcome().await?, NOT_DELIVERED);
        let (receipt, temporary) = (scenario.receipt().await?, scenario.temporary().await?);
        assert!(named(&receipt, &temporary), "publish: {publish}: {receipt:?}");
        // Stopping the worker waits for anything that it still does after the attempt's end.
        let another = scenario.host.worker().await?;
        assert!(std::mem::replace(&mut scenario.worker, another).stop().await?, "something was under way");
        assert!(scenario.server.read(&temporary).is_some());
        // Recovery and the reconciler do not remove the file later either.
        scenario.host.recovery().await?.run_once().await?;
        scenario.host.reconciler().await?.run_once().await?;
        assert_eq!(scenario.removals().await?, 0, "publish: {publish}");
    }
    Ok(())
}

#[tokio::test]
async fn del_09_after_an_unanswered_publish_only_the_reconciler_removes_the_temporary() -> anyhow::Result<()> {
    let scenario = Scenario::ended(renames(), agreed(ONE_STEP), |name, event| {
        let publish = event.action == Action::Rename && event.path.ends_with(name);
        (publish && event.when == When::Before).then_some(Fault::Cut)
    })
    .await?;
    let temporary = scenario.temporary().await?;
    assert_eq!(scenario.outcome().await?, UNKNOWN);
    scenario.receipt().await?;
    scenario.host.recovery().await?.run_once().await?;
    assert_eq!(scenario.removals().await?, 0, "somebody asked before the reconciler's look was due");
    assert!(scenario.server.read(&temporary).is_some());
    assert_eq!(scenario.looked().await?, [LookResult::Removed]);
    assert_eq!((scenario.server.read(&temporary), scenario.removals().await?), (None, 1));
    let evidence = scenario.evidence().await?;
    let intended =
        evidence.iter().any(|one| matches!(one, Evidence::RemovalIntended { temporary: of } if *of == temporary));
    let answered = evidence.iter().any(|one| {
        matches!(one, Evidence::RemovalAnswered { temporary: of, answer: Answer::Acknowledged } if *of == temporary)
    });
    assert!(intended && answered, "{evidence:?}");
    Ok(())
}

#[tokio::test]
async fn del_09_after_an_unanswered_publish_nobody_removes_the_temporary_file_if_the_contract_forbids_it()
-> anyhow::Result<()> {
    let scenario = Scenario::ended(renames(), agreed(NO_REMOVAL), |name, event| {
        let publish = event.action == Action::Rename && event.path.ends_with(name);
        (publish && event.when == When::Before).then_some(Fault::Cut)
    })
    .await?;
    for _ in 0..3 {
        assert_eq!(scenario.looked().await?, [LookResult::Open]);
    }
    let temporary = scenario.temporary().await?;
    assert_eq!((scenario.outcome().await?, scenario.removals().await?), (UNKNOWN, 0));
    assert!(scenario.server.read(&temporary).is_some());
    let looks: Vec<Receipt> = scenario.evidence().await?.iter().filter_map(|one| one.look().cloned()).collect();
    assert!(looks.iter().any(|look| named(look, &temporary)), "{looks:?}");
    Ok(())
}

#[tokio::test]
async fn del_09_a_linked_file_whose_temporary_name_stays_is_delivered_and_the_name_is_recorded() -> anyhow::Result<()> {
    // A connection that is cut there also ends the plugin's call, and a later check completes the job.
    for (fault, first) in [(Fault::refuse(4, "not today"), COMPLETED), (Fault::Cut, UNKNOWN)] {
        let told = fault.clone();
        let scenario = Scenario::ended(Behaviour::default(), agreed(ONE_STEP), move |_, event| {
            (event.when == When::Before && event.action == Action::Remove).then(|| told.clone())
        })
        .await?;
        assert_eq!(scenario.outcome().await?, first, "{fault:?}");
        let (receipt, temporary) = (scenario.receipt().await?, scenario.temporary().await?);
        assert!(named(&receipt, &temporary), "{fault:?}: {receipt:?}");
        assert_eq!(receipt.temporary_removed, Some(false), "{fault:?}");
        scenario.looked().await?;
        assert_eq!(scenario.outcome().await?, COMPLETED, "{fault:?}");
        assert!(scenario.server.read(&temporary).is_some(), "{fault:?}");
        assert_eq!((scenario.server.times_written(&scenario.name()), scenario.removals().await?), (1, 2), "{fault:?}");
    }
    Ok(())
}
