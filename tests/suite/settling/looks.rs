//! Later checks of the partner's server (the table `looks`): their intervals, the evidence that they append, and when they
//! contradict a recorded outcome.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::Context;
use sqlx::Row as _;
use uuid::Uuid;
use waybill_rules::ids::{AttemptId, JobId, TenantId};
use waybill_rules::job::evidence::Evidence;
use waybill_rules::job::facts::Found;
use waybill_rules::job::status::{FailureReason, Role, Status};
use waybill_store::{self as store, CorrectedOutcome, Correction, NewJob, OutcomeDecision, ReconciliationByHand};
use waybill_tests::in_process_host::DESTINATION;
use waybill_tests::sftp_server::{Action, Event, Fault, When};
use waybill_tests::{InProcessHost, Reach, SftpServer, wait};
use waybill_upkeep::LookResult;

use super::{COMPLETED, ONE_STEP, Scenario, UNKNOWN, agreed, renames};

/// The number of checks so far, the seconds until the next one, and whether the checks have ended.
async fn next_look(scenario: &Scenario) -> anyhow::Result<(i32, f64, bool)> {
    let row = sqlx::query(
        "SELECT looks, extract(epoch FROM next_at - clock_timestamp())::float8 AS wait, ended_at IS NOT NULL AS ended FROM looks WHERE job_id = $1",
    )
    .bind(scenario.job)
    .fetch_one(&scenario.host.admin)
    .await?;
    Ok((row.try_get("looks")?, row.try_get("wait")?, row.try_get("ended")?))
}

#[tokio::test]
async fn rec_02_checks_run_at_growing_intervals_and_append_only_new_evidence() -> anyhow::Result<()> {
    let mut scenario = Scenario::at(renames(), agreed(ONE_STEP), When::Before, Action::Rename).await?;
    assert_eq!(scenario.taken_over().await?.status, Status::OutcomeUnknown);
    scenario.server.collect(&scenario.temporary().await?);
    let mut waits = Vec::new();
    let mut appended = Vec::new();
    for _ in 0..3 {
        assert_eq!(scenario.looked().await?, [LookResult::Open]);
        waits.push(next_look(&scenario).await?.1);
        appended.push(scenario.evidence().await?.len());
    }
    assert!(waits[0] > 50.0 && waits[1] > 110.0 && waits[2] > 230.0, "{waits:?}");
    assert_eq!(next_look(&scenario).await?.0, 3);
    assert_eq!(appended[0], appended[2], "looks that found the same were appended again");
    assert_eq!(scenario.host.reconciler().await?.run_once().await?, [], "a look before its time");
    // A new observation is appended. A file of another size does not settle the outcome.
    let expected = scenario.host.job(scenario.job).await?.expected.unwrap();
    scenario.server.put(&scenario.name(), vec![b'x'; usize::try_from(expected.bytes)? + 1])?;
    assert_eq!(scenario.looked().await?, [LookResult::Open]);
    assert_eq!(scenario.evidence().await?.len(), appended[0] + 1);
    assert_eq!(scenario.outcome().await?, UNKNOWN, "another size is a contradiction");
    Ok(())
}

#[tokio::test]
async fn rec_02_a_job_is_settled_once_and_then_gets_no_further_checks() -> anyhow::Result<()> {
    let mut scenario = Scenario::at(renames(), agreed(ONE_STEP), When::Before, Action::Rename).await?;
    assert_eq!(scenario.taken_over().await?.status, Status::OutcomeUnknown);
    scenario.gate.open();
    wait::until("the receipt", async || {
        Ok(scenario.evidence().await?.iter().any(|one| matches!(one, Evidence::Receipt(_))).then_some(()))
    })
    .await?;
    assert_eq!(scenario.looked().await?, [LookResult::Reconciled(Status::Completed)]);
    assert_eq!(scenario.outcome().await?, COMPLETED);
    assert!(next_look(&scenario).await?.2, "no acknowledgment is agreed, so nothing is left to look for");
    assert_eq!(scenario.looked().await?, []);
    Ok(())
}

const ACKNOWLEDGED: &str = "publishes_whole = true\none_name_space = true\nmay_remove_temporaries = true\nrename_one_step = true\n\
    [contract.acknowledgment]\nname = '{final}.ack'\naccept = '^ok (?P<key>\\S+)'\nrefuse = '^no (?P<key>\\S+)'\nperiod_seconds = 3600";

#[tokio::test]
async fn rec_04_del_10_a_late_refusal_is_appended_and_changes_no_state() -> anyhow::Result<()> {
    let scenario = Scenario::at(renames(), agreed(ACKNOWLEDGED), When::Before, Action::Rename).await?;
    scenario.gate.open();
    scenario.host.until(scenario.job, Status::Completed).await?;
    assert_eq!(scenario.looked().await?, [LookResult::Quiet]);
    let key = scenario.host.job(scenario.job).await?.delivery_key;
    scenario.server.put(&format!("{}.ack", scenario.name()), format!("no {key}\n").into_bytes())?;
    let before = scenario.evidence().await?.len();
    assert_eq!(scenario.looked().await?, [LookResult::Contradicted]);
    let evidence = scenario.evidence().await?;
    assert_eq!(evidence.len(), before + 1);
    let Some(Evidence::Observation(seen)) = evidence.last() else { panic!("{evidence:?}") };
    assert!(seen.differences.iter().any(|one| one.contains("refused")), "{seen:?}");
    assert_eq!(scenario.outcome().await?, COMPLETED);
    // When the acknowledgment period ends, there is one last check.
    sqlx::query("UPDATE looks SET until = clock_timestamp() - interval '1 second' WHERE job_id = $1")
        .bind(scenario.job)
        .execute(&mut scenario.host.unguarded().await?)
        .await?;
    assert_eq!(scenario.looked().await?, [LookResult::Contradicted]);
    assert_eq!(scenario.evidence().await?.len(), before + 1);
    assert!(next_look(&scenario).await?.2);
    Ok(())
}

#[tokio::test]
async fn rec_04_a_late_acceptance_settles_an_unknown_outcome() -> anyhow::Result<()> {
    let mut scenario = Scenario::at(renames(), agreed(ACKNOWLEDGED), When::Before, Action::Rename).await?;
    assert_eq!(scenario.taken_over().await?.status, Status::OutcomeUnknown);
    scenario.server.collect(&scenario.temporary().await?);
    assert_eq!(scenario.looked().await?, [LookResult::Open]);
    let key = scenario.host.job(scenario.job).await?.delivery_key;
    scenario.server.put(&format!("{}.ack", scenario.name()), format!("ok {key}\n").into_bytes())?;
    assert_eq!(scenario.looked().await?, [LookResult::Reconciled(Status::Completed)]);
    Ok(())
}

/// A person's decision about the job's attempt.
fn decision() -> anyhow::Result<OutcomeDecision> {
    Ok(OutcomeDecision::new("rosa", "they said so on the phone", "case 4711")?)
}

#[tokio::test]
async fn rec_04_cor_01_a_refusal_does_not_contradict_an_outcome_that_was_corrected_to_failed() -> anyhow::Result<()> {
    let scenario = Scenario::ended(renames(), agreed(ACKNOWLEDGED), |_, _| None).await?;
    let job = scenario.host.job(scenario.job).await?;
    let answer = format!("{}.ack", scenario.name());
    scenario.server.put(&answer, format!("no {}\n", job.delivery_key))?;
    assert_eq!((scenario.looked().await?, scenario.outcome().await?), (vec![LookResult::Contradicted], COMPLETED));
    let correction = Correction {
        tenant: job.tenant,
        job: job.id,
        attempt: job.attempt.context("no attempt")?,
        corrected: CorrectedOutcome::ToFailed(FailureReason::NotDelivered),
        decision: decision()?,
    };
    store::correct(&scenario.host.database.store(Role::Corrector).await?, correction).await??;
    assert_eq!(scenario.looked().await?, [LookResult::Quiet], "the refused file still lies there");
    scenario.server.collect(&scenario.name());
    assert_eq!(scenario.looked().await?, [LookResult::Quiet], "something else changed");
    // An acceptance does contradict the corrected outcome, whatever the partner said before.
    scenario.server.put(&answer, format!("ok {}\n", job.delivery_key))?;
    assert_eq!(scenario.looked().await?, [LookResult::Contradicted]);
    Ok(())
}

#[tokio::test]
async fn rec_04_rec_01_a_refusal_known_when_a_person_settled_the_job_as_delivered_is_no_contradiction()
-> anyhow::Result<()> {
    let scenario = Scenario::ended(renames(), agreed(ACKNOWLEDGED), |name, event| {
        let publish = event.action == Action::Rename && event.path.ends_with(name);
        (publish && event.when == When::After).then_some(Fault::Cut)
    })
    .await?;
    scenario.server.clear_hooks();
    let job = scenario.host.job(scenario.job).await?;
    let answer = format!("{}.ack", scenario.name());
    scenario.server.put(&answer, format!("no {}\n", job.delivery_key))?;
    assert_eq!((scenario.looked().await?, scenario.outcome().await?), (vec![LookResult::Open], UNKNOWN));
    let by_hand = ReconciliationByHand {
        tenant: job.tenant,
        job: job.id,
        attempt: job.attempt.context("no attempt")?,
        delivered: true,
        decision: decision()?,
        look_after: Duration::ZERO,
        acknowledgment_within: Some(Duration::from_secs(3600)),
    };
    let settled = store::reconcile_by_hand(&scenario.host.database.store(Role::Corrector).await?, by_hand).await?;
    assert!(settled.is_written());
    scenario.server.collect(&scenario.name());
    assert_eq!(scenario.looked().await?, [LookResult::Quiet], "the refusal was known");
    scenario.server.put(&answer, format!("ok {}\n", job.delivery_key))?;
    assert_eq!(scenario.looked().await?, [LookResult::Quiet], "and they accepted it later");
    Ok(())
}

/// Loses the server's reply to the publish of any job.
fn cut(event: &Event<'_>) -> Option<Fault> {
    let publish = event.action == Action::Rename && event.when == When::After && event.path.contains("contacts-");
    publish.then_some(Fault::Cut)
}

/// Adds a second partner to the host, whose files go to this server.
async fn another_partner(
    host: &InProcessHost,
    server: &SftpServer,
    directory: &std::path::Path,
) -> anyhow::Result<Uuid> {
    let (acme, beta) = (host.partners().join("acme"), host.partners().join("beta"));
    std::fs::create_dir_all(&beta)?;
    for entry in std::fs::read_dir(&acme)? {
        let entry = entry?;
        std::fs::copy(entry.path(), beta.join(entry.file_name()))?;
    }
    let (id, there) = (Uuid::new_v4(), Reach::in_process(server, directory)?);
    let changed = |line: &str| match line.split_once(" = ").map(|(key, _)| key) {
        Some("partner") => "partner = 'beta'".to_owned(),
        Some("id") => format!("id = '{id}'"),
        Some("name") => "name = 'beta'".to_owned(),
        Some("port") => format!("port = {}", there.port),
        Some("host_keys") => format!("host_keys = ['{}']", there.host_key),
        _ => line.to_owned(),
    };
    for file in ["partner.toml", "destinations.toml"] {
        let text = std::fs::read_to_string(beta.join(file))?;
        std::fs::write(beta.join(file), text.lines().map(changed).collect::<Vec<_>>().join("\n"))?;
    }
    let registrar = host.registrar().await?;
    wait::until("the other partner to be served", async || {
        registrar.run_once().await?;
        Ok(host.registry.find(id).map(|_| id))
    })
    .await
}

#[tokio::test]
async fn rec_02_an_unresponsive_partner_does_not_delay_checks_at_another_partner() -> anyhow::Result<()> {
    let scenario = Scenario::ended(renames(), agreed(ONE_STEP), |_, event| cut(event)).await?;
    let (other, directory) = (SftpServer::start(renames()).await?, tempfile::tempdir()?);
    let beta = another_partner(&scenario.host, &other, directory.path()).await?;
    other.hook(cut);
    let mut jobs = vec![scenario.job];
    for destination in [[DESTINATION; 4].as_slice(), &[beta]].concat() {
        let job = scenario.host.create_job(NewJob { destination, ..InProcessHost::new_job() }).await?;
        assert_eq!(scenario.host.until_ended(job).await?.status, Status::OutcomeUnknown);
        jobs.push(job);
    }
    let connected = Arc::new(AtomicUsize::new(0));
    let met = Arc::clone(&connected);
    scenario.server.clear_hooks();
    scenario.server.hook(move |event| {
        let connecting = event.when == When::Before && event.action == Action::RealPath;
        connecting.then(|| {
            met.fetch_add(1, Ordering::SeqCst);
            Fault::Hang
        })
    });
    for job in &jobs {
        scenario.host.make_later_check_due(*job).await?;
    }
    let (reconciler, last) = (scenario.host.reconciler().await?, *jobs.last().context("the other partner's")?);
    tokio::select! {
        settled = scenario.host.until(last, Status::Completed) => drop(settled?),
        ran = reconciler.run_once() => anyhow::bail!("those that hang were over first: {ran:?}"),
    }
    assert!(connected.load(Ordering::SeqCst) <= 2, "it came only after others had given up");
    Ok(())
}

#[tokio::test]
async fn rec_02_a_requested_check_of_a_delivered_file_adds_evidence_and_leaves_the_outcome_unchanged()
-> anyhow::Result<()> {
    let mut plan = agreed(ONE_STEP);
    plan.manifest = plan.manifest.replace("read_back_mib = 0", "read_back_mib = 1");
    let scenario = Scenario::ended(renames(), plan, |_, _| None).await?;
    let job = scenario.host.job(scenario.job).await?;
    let corrector = scenario.host.database.store(Role::Corrector).await?;
    for (collected, found) in [(false, "our file"), (true, "nothing")] {
        if collected {
            scenario.server.collect(&scenario.name());
        }
        assert_eq!(
            store::request_look(
                &corrector,
                TenantId(job.tenant),
                JobId(job.id),
                AttemptId(job.attempt.context("no attempt")?),
                "rosa"
            )
            .await?,
            [job.id]
        );
        assert_eq!(scenario.host.reconciler().await?.run_once().await?, [LookResult::Quiet], "{found}");
        let evidence = scenario.evidence().await?;
        let Some(Evidence::Observation(seen)) = evidence.last() else { panic!("{evidence:?}") };
        let look = seen.look.as_ref().context("no look")?;
        let shown = match &look.found {
            Found::Present(entry) => entry.bytes,
            Found::Absent => None,
            Found::NotVisible { .. } | Found::Unknown { .. } => panic!("{look:?}"),
        };
        assert_eq!(shown, job.expected.as_ref().filter(|_| !collected).map(|file| file.bytes), "{look:?}");
        assert_eq!(look.sha256, None, "a settled delivery is not read back: its length is what a look compares");
        assert_eq!((scenario.outcome().await?, scenario.host.later_check_of(job.id).await?.0), (COMPLETED, true));
    }
    Ok(())
}
