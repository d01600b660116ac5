//! The contract is edited between an attempt and its later checks. The partner's acknowledgments are then read under both the
//! old and the new contract.

use anyhow::Context;
use waybill_rules::job::status::{EventKind, FailureReason, Status};
use waybill_store as store;
use waybill_tests::in_process_host::DESTINATION;
use waybill_tests::sftp_server::{Action, Event, Fault, When};
use waybill_tests::{Plan, wait};
use waybill_upkeep::{BundleChange, LookResult};

use super::replacements::replace;
use super::{COMPLETED, ONE_STEP, Scenario, UNKNOWN, agreed, renames};

/// `SSH_FX_NO_SUCH_FILE`.
const NO_SUCH_FILE: u8 = 2;

/// A contract with acknowledgments that have this file name, and start with these words to accept and to refuse.
fn answers(name: &str, accept: &str, refuse: &str) -> String {
    format!(
        "{ONE_STEP}\n[contract.acknowledgment]\nname = '{name}'\naccept = '^{accept} (?P<key>\\S+)'\nrefuse = '^{refuse} (?P<key>\\S+)'\nperiod_seconds = 3600"
    )
}

/// A delivery whose outcome is unknown, because the publish took effect but the server's reply was lost.
async fn taken(contract: &str) -> anyhow::Result<Scenario> {
    // A replacement that cannot tell whether the original arrived is requeued repeatedly, so it needs many attempts.
    let plan = Plan { max_attempts: 1000, ..agreed(contract) };
    let scenario = Scenario::ended_with(renames(), plan, &["old", "new"], |name, event| {
        let publish = event.action == Action::Rename && event.path.ends_with(name);
        (publish && event.when == When::After).then_some(Fault::Cut)
    })
    .await?;
    anyhow::ensure!(scenario.outcome().await? == UNKNOWN, "{:?}", scenario.outcome().await?);
    Ok(scenario)
}

/// Installs a new revision of the bundle with this contract, and waits until the host serves it.
async fn agree_anew(scenario: &Scenario, contract: &str) -> anyhow::Result<()> {
    let manifest = agreed(contract).manifest;
    let bundle = scenario.host.partners().join("acme");
    let revision =
        scenario.host.registry.bundles().iter().map(|bundle| bundle.manifest.revision).max().unwrap_or(0) + 1;
    std::fs::write(bundle.join("partner.toml"), format!("partner = 'acme'\nrevision = {revision}\n{manifest}"))?;
    let registrar = scenario.host.registrar().await?;
    wait::until("the new revision", async || {
        let changes = registrar.run_once().await?;
        anyhow::ensure!(!changes.iter().any(|one| matches!(one, BundleChange::Refused { .. })), "{changes:?}");
        let bundles = scenario.host.registry.bundles();
        Ok(bundles.iter().any(|bundle| bundle.manifest.revision == revision).then_some(()))
    })
    .await
}

async fn key(scenario: &Scenario) -> anyhow::Result<String> {
    Ok(scenario.host.job(scenario.job).await?.delivery_key)
}

#[tokio::test]
async fn del_10_rec_02_a_refusal_counts_under_the_contract_of_the_claim_or_the_current_one() -> anyhow::Result<()> {
    let (old, new) = (answers("old/{key}.txt", "OK", "NO"), answers("new/{key}.txt", "TAKEN", "REFUSED"));
    for (answer, expected) in [
        (Some(("old", "NO")), UNKNOWN),
        (Some(("new", "REFUSED")), UNKNOWN),
        // The file is there, the contract promises that it is complete, and the partner has not refused it.
        (None, COMPLETED),
    ] {
        let scenario = taken(&old).await?;
        let key = key(&scenario).await?;
        agree_anew(&scenario, &new).await?;
        if let Some((folder, says)) = answer {
            scenario.server.put(&format!("{folder}/{key}.txt"), format!("{says} {key}\n"))?;
        }
        let looked = scenario.looked().await?;
        assert_eq!((scenario.outcome().await?, looked.len()), (expected, 1), "{answer:?}: {looked:?}");
        let looks = scenario.evidence().await?;
        let said: Vec<_> = looks.iter().filter_map(|one| one.look()).flat_map(|look| &look.acknowledgments).collect();
        assert_eq!(said.len(), usize::from(answer.is_some()), "{answer:?}: {said:?}");
        assert!(said.iter().all(|said| said.says == "refused"), "{said:?}");
    }
    Ok(())
}

#[tokio::test]
async fn del_10_rec_02_an_acceptance_completes_a_job_only_if_both_contracts_recognize_it() -> anyhow::Result<()> {
    // Without `publishes_whole`, only an acknowledgment can complete the job.
    let vague = |accept: &str| answers("old/{key}.txt", accept, "NO").replace("publishes_whole = true\n", "");
    for (says, looked, outcome) in [
        ("OK", LookResult::Open, UNKNOWN),
        ("TAKEN", LookResult::Open, UNKNOWN),
        ("FINE", LookResult::Reconciled(Status::Completed), COMPLETED),
    ] {
        let scenario = taken(&vague("(?:OK|FINE)")).await?;
        let key = key(&scenario).await?;
        agree_anew(&scenario, &vague("(?:TAKEN|FINE)")).await?;
        scenario.server.put(&format!("old/{key}.txt"), format!("{says} {key}\n"))?;
        assert_eq!((scenario.looked().await?, scenario.outcome().await?), (vec![looked], outcome), "{says}");
    }
    Ok(())
}

/// Such an acceptance does not complete the job, but it may still mean that the partner has the file.
#[tokio::test]
async fn rpl_05_del_10_nothing_is_sent_again_while_only_one_of_the_contracts_recognizes_an_acceptance()
-> anyhow::Result<()> {
    let at = |folder: &str, accept: &str| answers(&format!("{folder}/{{key}}.txt"), accept, "NO");
    for (now, says) in [(at("old", "(?:OK|TAKEN)"), ("old", "TAKEN")), (at("new", "OK"), ("new", "OK"))] {
        let scenario = taken(&at("old", "OK")).await?;
        let key = key(&scenario).await?;
        // The partner has collected the file.
        assert!(scenario.server.collect(&scenario.name()));
        agree_anew(&scenario, &now).await?;
        let answer = format!("{}/{key}.txt", says.0);
        scenario.server.put(&answer, format!("{} {key}\n", says.1))?;
        let replacement = replace(&scenario, None).await?;
        let why = wait::until("the replacement to be handed back", async || {
            let events = scenario.host.events(replacement).await?;
            Ok(events.into_iter().find(|event| event.kind == EventKind::ReleasedByWorker))
        })
        .await?;
        let why = why.detail.unwrap_or_default().to_string();
        assert!(why.contains("may be an acceptance") && why.contains(says.0), "{why}");
        let state = store::destination_state(&scenario.host.api, DESTINATION).await?.context("no destination")?;
        assert_eq!((state.pause, state.attention), (None, None), "one replacement holds up every job");
        // Now both contracts recognize the acceptance. The replacement is being retried all the time, so the test never
        // leaves the server without an acknowledgment.
        scenario.server.put(&format!("old/{key}.txt"), format!("OK {key}\n"))?;
        agree_anew(&scenario, &at("old", "OK")).await?;
        let job = scenario.host.until_ended(replacement).await?;
        assert_eq!((job.status, job.failure_reason), (Status::Failed, Some(FailureReason::OriginalDelivered)));
        assert!(
            job.delivery_authorized_at.is_none() && scenario.server.times_created(&scenario.name()) == 1,
            "{job:?}"
        );
    }
    Ok(())
}

/// Acknowledgments have moved to a new folder, and the partner has removed the old one.
#[tokio::test]
async fn rpl_05_del_10_a_folder_that_only_the_earlier_contract_names_may_be_missing() -> anyhow::Result<()> {
    let scenario = taken(&answers("old/{key}.txt", "OK", "NO")).await?;
    assert!(scenario.server.collect(&scenario.name()));
    let gone = |event: &Event<'_>| {
        let old = event.action == Action::List && event.path.ends_with("old") && event.when == When::Before;
        old.then(|| Fault::refuse(NO_SUCH_FILE, "gone"))
    };
    scenario.server.clear_hooks();
    scenario.server.hook(gone);
    agree_anew(&scenario, &answers("new/{key}.txt", "OK", "NO")).await?;
    let key = key(&scenario).await?;
    scenario.server.put(&format!("new/{key}.txt"), format!("NO {key}\n"))?;
    assert_eq!(scenario.looked().await?, [LookResult::Open]);
    let last = scenario.evidence().await?.into_iter().rev().find_map(|one| one.look().cloned()).unwrap_or_default();
    assert_eq!((last.acknowledgments.len(), last.unread), (1, None));
    // The replacement is sent, because the partner has refused the original.
    let replacement = scenario.host.until_ended(replace(&scenario, None).await?).await?;
    assert_eq!((replacement.publish_intended_at.is_some(), scenario.server.times_created(&scenario.name())), (true, 2));
    Ok(())
}

#[tokio::test]
async fn rec_04_del_10_the_wait_for_an_acknowledgment_lasts_for_the_longer_period_of_the_two_contracts()
-> anyhow::Result<()> {
    let agreed_for = |seconds: u32| {
        answers("old/{key}.txt", "OK", "NO").replace("period_seconds = 3600", &format!("period_seconds = {seconds}"))
    };
    for (then, now) in [(86_400, 60), (60, 86_400)] {
        let scenario = taken(&agreed_for(then)).await?;
        agree_anew(&scenario, &agreed_for(now)).await?;
        assert_eq!(scenario.looked().await?, [LookResult::Reconciled(Status::Completed)]);
        let left: f64 = sqlx::query_scalar(
            "SELECT extract(epoch FROM until - clock_timestamp())::float8 FROM looks WHERE job_id = $1",
        )
        .bind(scenario.job)
        .fetch_one(&scenario.host.admin)
        .await?;
        assert!(left > 80_000.0, "{then}, {now}: {left}");
    }
    Ok(())
}
