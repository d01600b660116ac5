//! Replacements at the partner's server: what they find there, what they may overwrite, and what happens if a replacement
//! itself stops responding.

use anyhow::Context;
use uuid::Uuid;
use waybill_rules::ids::{JobId, TenantId};
use waybill_rules::job::evidence::{Answer, Evidence, PublishForm};
use waybill_rules::job::model::Job;
use waybill_rules::job::status::{EventKind, FailureReason, Role, Status};
use waybill_store::{self as store, NewReplacement, OutcomeDecision, ReconciliationByHand};
use waybill_tests::in_process_host::{DESTINATION, TENANT};
use waybill_tests::sftp_server::{Action, Fault, Gate, When};
use waybill_tests::wait;
use waybill_upkeep::LookResult;

use super::{NOT_DELIVERED, ONE_STEP, Scenario, UNKNOWN, agreed, renames};
use crate::delivery::HeldBuilds;

const OCCUPIED: (Status, Option<FailureReason>) = (Status::Failed, Some(FailureReason::FinalNameOccupied));
const ORIGINAL: (Status, Option<FailureReason>) = (Status::Failed, Some(FailureReason::OriginalDelivered));

/// An original job that is `OutcomeUnknown`, and whose RENAME the server is still delaying.
async fn unknown_original(contract: &str, read_back_mib: u32) -> anyhow::Result<Scenario> {
    let mut plan = agreed(contract);
    plan.manifest = plan.manifest.replace("read_back_mib = 0", &format!("read_back_mib = {read_back_mib}"));
    let mut scenario = Scenario::at(renames(), plan, When::Before, Action::Rename).await?;
    assert_eq!(scenario.taken_over().await?.status, Status::OutcomeUnknown);
    Ok(scenario)
}

pub async fn replace(scenario: &Scenario, overwrite_agreement_ref: Option<&str>) -> anyhow::Result<Uuid> {
    let id = Uuid::now_v7();
    let new = NewReplacement {
        id,
        tenant: TENANT,
        original: scenario.job,
        created_by: "rosa".to_owned(),
        reason: "the partner never saw it".to_owned(),
        overwrite_agreement_ref: overwrite_agreement_ref.map(str::to_owned),
        cannot_upload: Some("its host was switched off for good".to_owned()),
    };
    match store::create_replacement(&scenario.host.api, new, false).await? {
        Ok(()) => Ok(id),
        Err(refused) => anyhow::bail!("{refused}"),
    }
}

/// Lets the running worker take the replacement to its end, and returns it.
async fn ended(scenario: &Scenario, replacement: Uuid) -> anyhow::Result<Job> {
    let _dispatcher = scenario.host.dispatcher().await?;
    scenario.host.until_ended(replacement).await
}

/// Settles the original as delivered, by a person's decision.
pub async fn reconciled_to_completed(scenario: &Scenario) -> anyhow::Result<()> {
    reconciled(scenario, true).await
}

async fn reconciled(scenario: &Scenario, delivered: bool) -> anyhow::Result<()> {
    let pool = scenario.host.database.store(Role::Corrector).await?;
    let attempt = scenario.host.job(scenario.job).await?.attempt.unwrap_or_default();
    let decision = OutcomeDecision::new("rosa", "the partner has it", "call 17")?;
    let by_hand = ReconciliationByHand {
        tenant: TENANT,
        job: scenario.job,
        attempt,
        delivered,
        decision,
        look_after: std::time::Duration::from_secs(60),
        acknowledgment_within: None,
    };
    anyhow::ensure!(store::reconcile_by_hand(&pool, by_hand).await?.is_written(), "not reconciled");
    Ok(())
}

#[tokio::test]
async fn rpl_05_the_originals_file_is_recognised_and_nothing_is_uploaded() -> anyhow::Result<()> {
    let acknowledged = acknowledging();
    let sized = format!("{ONE_STEP}\nname_and_size_identify = true");
    for (contract, read_back_mib, acknowledges) in
        [(ONE_STEP, 1, false), (sized.as_str(), 0, false), (acknowledged.as_str(), 0, true)]
    {
        let scenario = unknown_original(contract, read_back_mib).await?;
        let bytes = scenario.server.read(&scenario.temporary().await?).unwrap_or_default();
        scenario.server.put(&scenario.name(), bytes.clone())?;
        if acknowledges {
            let key = scenario.host.job(scenario.job).await?.delivery_key;
            scenario.server.put(&format!("{}.ack", scenario.name()), format!("ok {key}\n").into_bytes())?;
        }
        let created = scenario.server.operations().iter().filter(|done| done.operation.creates().is_some()).count();
        let replacement = replace(&scenario, None).await?;
        let job = ended(&scenario, replacement).await?;
        assert_eq!((job.status, job.failure_reason), ORIGINAL, "{contract}");
        let now = scenario.server.operations().iter().filter(|done| done.operation.creates().is_some()).count();
        assert_eq!((now, scenario.server.read(&scenario.name())), (created, Some(bytes)), "{contract}");
    }
    Ok(())
}

fn acknowledging() -> String {
    format!(
        "{ONE_STEP}\n[contract.acknowledgment]\nname = '{{final}}.ack'\naccept = '^ok (?P<key>\\S+)'\nperiod_seconds = 3600"
    )
}

#[tokio::test]
async fn rpl_05_nothing_is_sent_while_the_partners_acknowledgment_of_the_original_cannot_be_read() -> anyhow::Result<()>
{
    let scenario = unknown_original(&acknowledging(), 0).await?;
    // The partner has collected and acknowledged the original's file, and its answers cannot be listed.
    let key = scenario.host.job(scenario.job).await?.delivery_key;
    scenario.server.put(&format!("{}.ack", scenario.name()), format!("ok {key}\n").into_bytes())?;
    scenario.server.always(When::Before, Action::List, Fault::refuse(4, "not now"));
    let created = scenario.server.operations().iter().filter(|done| done.operation.creates().is_some()).count();
    let replacement = replace(&scenario, None).await?;
    let dispatcher = scenario.host.dispatcher().await?;
    wait::until("the replacement to be handed back", async || {
        let events = scenario.host.events(replacement).await?;
        Ok(events.iter().any(|event| event.kind == EventKind::ReleasedByWorker).then_some(()))
    })
    .await?;
    let now = scenario.server.operations().iter().filter(|done| done.operation.creates().is_some()).count();
    assert_eq!(now, created, "something was sent");
    // Once the acknowledgments can be listed, the replacement finds that the original was delivered.
    scenario.server.clear_hooks();
    let job = scenario.host.until_ended(replacement).await?;
    assert_eq!((job.status, job.failure_reason), ORIGINAL);
    dispatcher.stop().await?;
    Ok(())
}

#[tokio::test]
async fn rpl_06_an_unidentified_file_of_the_same_size_counts_as_an_occupied_name() -> anyhow::Result<()> {
    let scenario = unknown_original(ONE_STEP, 0).await?;
    let bytes = scenario.server.read(&scenario.temporary().await?).unwrap_or_default();
    scenario.server.put(&scenario.name(), bytes.clone())?;
    let replacement = replace(&scenario, None).await?;
    let job = ended(&scenario, replacement).await?;
    assert_eq!((job.status, job.failure_reason), OCCUPIED);
    assert_eq!(scenario.outcome().await?, UNKNOWN, "the original is left as it was");
    assert_eq!(scenario.server.read(&scenario.name()), Some(bytes));
    Ok(())
}

#[tokio::test]
async fn rpl_07_an_agreed_overwrite_completes_only_on_evidence_that_tells_the_two_files_apart() -> anyhow::Result<()> {
    for (contract, read_back_mib, outcome) in [
        (ONE_STEP.to_owned(), 1, (Status::Completed, None)),
        (ONE_STEP.to_owned(), 0, UNKNOWN),
        (format!("{ONE_STEP}\ntime_proves_overwrite = true"), 0, (Status::Completed, None)),
    ] {
        let scenario = unknown_original(&contract, read_back_mib).await?;
        let mut other = scenario.server.read(&scenario.temporary().await?).unwrap_or_default();
        // A foreign file of the same size, which differs in its first byte.
        if let Some(first) = other.first_mut() {
            *first = b'#';
        }
        scenario.server.put(&scenario.name(), other.clone())?;
        let replacement = replace(&scenario, Some("mail of 2026-11-02")).await?;
        let job = ended(&scenario, replacement).await?;
        assert_eq!((job.status, job.failure_reason), outcome, "{contract}");
        let now = scenario.server.read(&scenario.name()).unwrap_or_default();
        assert_eq!((now.len(), now == other), (other.len(), false), "{contract}: it was overwritten");
        let events = scenario.host.events(replacement).await?;
        let form = events.iter().find_map(|event| match serde_json::from_value(event.detail.clone()?) {
            Ok(Evidence::Publish { form, .. }) => Some(form),
            _ => None,
        });
        assert_eq!(form, Some(PublishForm::PosixRename));
    }
    Ok(())
}

/// Removes the person's statement that the earlier attempt cannot upload. Creation requires that statement, so this simulates
/// an attempt that became open only after the replacement was created.
async fn remove_statement(scenario: &Scenario, replacement: Uuid) -> anyhow::Result<()> {
    sqlx::query("UPDATE export_jobs SET cannot_upload_statement = NULL WHERE id = $1")
        .bind(replacement)
        .execute(&mut scenario.host.unguarded().await?)
        .await?;
    Ok(())
}

#[tokio::test]
async fn rpl_09_nothing_is_published_while_an_earlier_attempt_may_still_upload_and_no_person_has_ruled_that_out()
-> anyhow::Result<()> {
    // Each contract lacks one of the settings that the host needs before it removes an earlier attempt's temporary file.
    for missing in ["may_remove_temporaries = true", "one_name_space = true", "rename_one_step = true"] {
        let scenario = unknown_original(&ONE_STEP.replace(missing, ""), 0).await?;
        let replacement = replace(&scenario, None).await?;
        remove_statement(&scenario, replacement).await?;
        let job = ended(&scenario, replacement).await?;
        assert_eq!((job.status, job.failure_reason), NOT_DELIVERED, "without {missing}");
        // The only request for the final name is the original's, which the server is still delaying.
        assert_eq!((scenario.server.times_created(&scenario.name()), scenario.removals().await?), (1, 0));
        assert!(job.publish_intended_at.is_none() && job.delivery_authorized_at.is_some());
        let told = events_text(&scenario, replacement).await?;
        assert!(told.contains("may still deliver its file") && told.contains(&scenario.job.to_string()), "{told}");
    }
    Ok(())
}

#[tokio::test]
async fn rpl_09_a_replacement_removes_the_temporary_file_of_an_open_attempt_and_checks_the_server_again()
-> anyhow::Result<()> {
    // Either the reconciler has not checked the original yet, or a person has settled it, so that no check remains.
    for settled_by_hand in [false, true] {
        let scenario = unknown_original(ONE_STEP, 1).await?;
        let temporary = scenario.temporary().await?;
        let replacement = replace(&scenario, None).await?;
        remove_statement(&scenario, replacement).await?;
        if settled_by_hand {
            reconciled(&scenario, false).await?;
        }
        let (looked, held) = scenario.host.later_check_of(scenario.job).await?;
        assert_eq!((looked, held), (settled_by_hand, None));
        let job = ended(&scenario, replacement).await?;
        assert_eq!((job.status, job.failure_reason), (Status::Completed, None));
        assert_eq!(scenario.server.read(&temporary), None);
        let recorded: Vec<&'static str> = scenario
            .evidence()
            .await?
            .iter()
            .filter_map(|one| match one {
                Evidence::RemovalIntended { temporary: intended } if *intended == temporary => Some("intended"),
                Evidence::RemovalAnswered { answer: Answer::Acknowledged, .. } => Some("removed"),
                _ => None,
            })
            .collect();
        assert_eq!(recorded, ["intended", "removed"], "on the original's record");
        assert_eq!(
            scenario.host.later_check_of(scenario.job).await?,
            (settled_by_hand, None),
            "the look was given back"
        );
        // The original's process, resumed, has nothing left that it could publish.
        let delivered = scenario.server.read(&scenario.name());
        scenario.gate.open();
        wait::until("the original's publish to be answered", async || {
            Ok(scenario.evidence().await?.iter().any(|one| matches!(one, Evidence::Publish { .. })).then_some(()))
        })
        .await?;
        assert!(delivered.is_some() && scenario.server.read(&scenario.name()) == delivered);
        assert_eq!(
            store::open_attempts(&scenario.host.api, TenantId(TENANT), JobId(scenario.job)).await?.len(),
            1,
            "only the replacement"
        );
    }
    Ok(())
}

#[tokio::test]
async fn rpl_09_a_replacement_notices_a_late_publish_of_the_original_and_leaves_its_temporary_file_alone()
-> anyhow::Result<()> {
    let scenario = unknown_original(ONE_STEP, 1).await?;
    let replacement = replace(&scenario, None).await?;
    remove_statement(&scenario, replacement).await?;
    // The publish takes effect on the server's side just when the replacement has been authorized.
    let (name, temporary) = (scenario.name(), scenario.temporary().await?);
    let bytes = scenario.server.read(&temporary).unwrap_or_default();
    let (gate, mut looks) = (Gate::default(), 0);
    let (held, looked_at) = (gate.clone(), temporary.clone());
    scenario.server.hook(move |event| {
        let look = event.when == When::After && event.action == Action::Stat && event.path.ends_with(&looked_at);
        looks += usize::from(look);
        (look && looks == 1).then(|| Fault::Wait(held.clone()))
    });
    let dispatcher = scenario.host.dispatcher().await?;
    gate.reached().await?;
    scenario.server.put(&name, bytes.clone())?;
    gate.open();
    let job = scenario.host.until_ended(replacement).await?;
    dispatcher.stop().await?;
    assert_eq!((job.status, job.failure_reason), NOT_DELIVERED);
    assert_eq!((scenario.server.read(&temporary), scenario.server.read(&name)), (Some(bytes.clone()), Some(bytes)));
    assert_eq!(scenario.removals().await?, 0);
    let told = events_text(&scenario, scenario.job).await?;
    assert!(told.contains("no longer known to be free"), "{told}");
    Ok(())
}

/// Changes the destination's directory, and waits until the host serves the change.
async fn moved(scenario: &Scenario, from: &str, to: &str) -> anyhow::Result<()> {
    let file = scenario.host.partners().join("acme").join("destinations.toml");
    let before = std::fs::read_to_string(&file)?;
    let after = before.replace(&format!("directory = '{from}'"), &format!("directory = '{to}'"));
    anyhow::ensure!(after != before, "{before}");
    std::fs::write(&file, after)?;
    let registrar = scenario.host.registrar().await?;
    let lies = || {
        scenario.host.registry.find(DESTINATION).map(|served| served.destination.account().to_endpoint().0.to_string())
    };
    wait::until("the destination as it is now", async || {
        registrar.run_once().await?;
        Ok(lies().is_some_and(|place| place.ends_with(to)).then_some(()))
    })
    .await
}

#[tokio::test]
async fn rpl_08_a_file_that_may_be_in_the_former_folder_is_neither_looked_for_in_the_new_one_nor_sent_again()
-> anyhow::Result<()> {
    let scenario = unknown_original(ONE_STEP, 1).await?;
    // The publish took effect, and nobody has seen it yet.
    let bytes = scenario.server.read(&scenario.temporary().await?).context("the temporary file")?;
    scenario.server.put(&scenario.name(), bytes.clone())?;
    scenario.server.make_directory("new")?;
    moved(&scenario, "/", "/new").await?;
    assert_eq!((scenario.looked().await?, scenario.outcome().await?), (vec![LookResult::Open], UNKNOWN));
    let told = events_text(&scenario, scenario.job).await?;
    assert!(told.contains("location has changed"), "{told}");
    let replacement = replace(&scenario, None).await?;
    let job = ended(&scenario, replacement).await?;
    assert_eq!((job.status, job.failure_reason), (Status::Failed, Some(FailureReason::BuildFailed)));
    let there = format!("new/{}", scenario.name());
    assert_eq!((scenario.server.times_created(&scenario.name()), scenario.server.times_created(&there)), (1, 0));
    // Once a person has confirmed that the partner does not have the file, it is delivered to the new folder.
    reconciled(&scenario, false).await?;
    let replacement = replace(&scenario, None).await?;
    assert_eq!(ended(&scenario, replacement).await?.status, Status::Completed);
    assert_eq!(scenario.server.read(&there), Some(bytes));
    Ok(())
}

async fn events_text(scenario: &Scenario, job: Uuid) -> anyhow::Result<String> {
    let events = scenario.host.events(job).await?;
    Ok(events.into_iter().filter_map(|event| event.detail).map(|detail| detail.to_string()).collect())
}

#[tokio::test]
async fn rpl_09_a_removal_that_the_server_confirmed_closes_the_earlier_attempt() -> anyhow::Result<()> {
    let scenario = unknown_original(&format!("{ONE_STEP}\nsettle_seconds = 0"), 0).await?;
    let open = store::open_attempts(&scenario.host.api, TenantId(TENANT), JobId(scenario.job)).await?;
    assert_eq!(open.len(), 1);
    assert_eq!(scenario.looked().await?, [LookResult::Removed]);
    let open = store::open_attempts(&scenario.host.api, TenantId(TENANT), JobId(scenario.job)).await?;
    assert_eq!(open, []);
    Ok(())
}

#[tokio::test]
async fn aut_05_a_replacement_of_an_original_that_was_reconciled_to_completed_sends_nothing() -> anyhow::Result<()> {
    for building in [false, true] {
        let scenario = unknown_original(ONE_STEP, 0).await?;
        let replacement = replace(&scenario, None).await?;
        let held = HeldBuilds::hold(&scenario.host).await?;
        if !building {
            reconciled_to_completed(&scenario).await?;
        }
        let dispatcher = scenario.host.dispatcher().await?;
        held.reached_by(1).await?;
        if building {
            reconciled_to_completed(&scenario).await?;
        }
        held.let_go().await?;
        let job = scenario.host.until_ended(replacement).await?;
        assert_eq!((job.status, job.failure_reason), ORIGINAL, "while building: {building}");
        assert!(job.delivery_authorized_at.is_none());
        // The only request for the final name is the original's, which the server is still delaying.
        assert_eq!(scenario.server.times_created(&scenario.name()), 1);
        dispatcher.stop().await?;
    }
    Ok(())
}

#[tokio::test]
async fn lse_03_a_takeover_before_the_fence_ends_the_upload_and_removes_its_temporary_file() -> anyhow::Result<()> {
    let mut scenario = Scenario::held_at_a_known_server(renames(), agreed(ONE_STEP), |_, when, action, _| {
        when == When::Before && action == Action::Close
    })
    .await?;
    let job = scenario.job;
    let temporary = scenario.temporary().await?;
    assert_eq!(scenario.taken_over().await?.status, Status::OutcomeUnknown);
    scenario.gate.open();
    assert_eq!(scenario.until_removal().await?, Answer::Acknowledged);
    assert_eq!(scenario.server.read(&temporary), None);
    assert_eq!(scenario.host.job(job).await?.status, Status::OutcomeUnknown);
    assert_eq!(scenario.server.times_created(&scenario.name()), 0);
    scenario.looked().await?;
    assert_eq!(scenario.outcome().await?, NOT_DELIVERED);
    Ok(())
}

#[tokio::test]
async fn rcv_11_rec_05_a_replacement_without_a_baseline_is_unknown_and_the_file_found_then_completes_the_original()
-> anyhow::Result<()> {
    let mut scenario = Scenario::at(renames(), agreed(ONE_STEP), When::Before, Action::Rename).await?;
    assert_eq!(scenario.taken_over().await?.status, Status::OutcomeUnknown);
    let bytes = scenario.server.read(&scenario.temporary().await?).unwrap_or_default();
    let replacement = replace(&scenario, None).await?;
    // The replacement's second check of the final name is its baseline check.
    let (gate, name, mut looks) = (Gate::default(), scenario.name(), 0);
    let held = gate.clone();
    scenario.server.hook(move |event| {
        let look = event.when == When::Before && event.action == Action::Stat && event.path.ends_with(&name);
        looks += usize::from(look);
        (look && looks == 2).then(|| Fault::Wait(held.clone()))
    });
    let dispatcher = scenario.host.dispatcher().await?;
    gate.reached().await?;
    dispatcher.stop().await?;
    assert_eq!(scenario.host.job(replacement).await?.status, Status::Delivering);
    scenario.server.put(&scenario.name(), bytes)?;
    scenario.host.expire_lease(replacement).await?;
    scenario.host.recovery().await?.run_once().await?;
    assert_eq!(scenario.host.job(replacement).await?.status, Status::OutcomeUnknown);
    // The replacement never passed the fence, so the file can only be the original's.
    scenario.server.collect(&scenario.temporary().await?);
    assert_eq!(scenario.looked().await?, [LookResult::Reconciled(Status::Completed)]);
    assert_eq!(scenario.looked_at(replacement).await?, [LookResult::Reconciled(Status::Failed)]);
    let job = scenario.host.job(replacement).await?;
    assert_eq!((job.status, job.failure_reason), NOT_DELIVERED);
    let events = scenario.host.events(replacement).await?;
    let reconciled = events.iter().find(|event| event.kind == EventKind::Reconciled);
    let detail = reconciled.and_then(|event| event.detail.clone()).unwrap_or_default();
    assert_eq!(detail["rests_on"], "absent_fence", "{detail}");
    Ok(())
}
