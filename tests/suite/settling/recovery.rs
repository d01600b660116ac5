//! Recovery, which takes over attempts whose leases have expired.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use waybill_rules::job::evidence::{Answer, Evidence};
use waybill_rules::job::facts::Found;
use waybill_rules::job::status::{CancellationOutcome, EventKind, FailureReason, Status};
use waybill_store::Cancellation;
use waybill_tests::sftp_server::{Action, Behaviour, Fault, When};
use waybill_tests::{InProcessHost, Plan, SftpServer, wait};
use waybill_upkeep::LookResult;

use super::{COMPLETED, NOT_DELIVERED, ONE_STEP, Scenario, UNKNOWN, agreed, renames};

fn quiet() -> Plan {
    Plan { renew_every: Duration::from_hours(1), ..Plan::default() }
}

#[tokio::test]
async fn rcv_03_a_job_that_crashes_every_worker_fails_at_the_attempt_limit() -> anyhow::Result<()> {
    let server = SftpServer::start(Behaviour::default()).await?;
    let plan = Plan { max_attempts: 2, ..quiet() };
    let host = InProcessHost::simulated(&server, plan).await?;
    waybill_tests::cap_resources()?;
    let _dispatcher = host.dispatcher().await?;
    server.always(When::Before, Action::RealPath, Fault::Hang);
    let (id, recovery) = (host.create().await?, host.recovery().await?);
    for attempt in 1..=2 {
        let worker = host.worker().await?;
        wait::until("the attempt", async || {
            let job = host.job(id).await?;
            Ok((job.status == Status::Running && job.attempt_count == attempt).then_some(()))
        })
        .await?;
        worker.crash();
        host.expire_lease(id).await?;
        recovery.run_once().await?;
    }
    let job = host.job(id).await?;
    assert_eq!((job.status, job.failure_reason), (Status::Failed, Some(FailureReason::AttemptsExhausted)));
    assert_eq!(job.attempt_count, 2);
    assert_eq!(server.times_created(&InProcessHost::final_name(id)), 0);
    Ok(())
}

#[tokio::test]
async fn rcv_06_fen_03_a_crash_before_the_fence_is_unknown_and_then_not_delivered_without_a_person()
-> anyhow::Result<()> {
    let mut scenario =
        Scenario::held_at_a_known_server(Behaviour::default(), agreed(ONE_STEP), |_, when, action, _| {
            when == When::Before && action == Action::Write
        })
        .await?;
    assert_eq!(scenario.taken_over().await?.status, Status::OutcomeUnknown);
    // Somebody else's file appears under the job's final name.
    scenario.server.put(&scenario.name(), b"not ours".to_vec())?;
    scenario.looked().await?;
    assert_eq!(scenario.outcome().await?, NOT_DELIVERED);
    // The partial upload is removed. If the old worker resumes, it is stopped at the publish fence.
    assert_eq!(scenario.server.read(&scenario.temporary().await?), None);
    assert_eq!(scenario.until_removal().await?, Answer::Acknowledged);
    let proof = scenario.detail(EventKind::Reconciled).await?;
    assert_eq!(proof["rests_on"], "absent_fence", "{proof}");
    assert_eq!(proof["proof"]["observation"]["look"]["found"], "present", "the file is named in the event: {proof}");
    scenario.gate.open();
    wait::until("the old attempt to end", async || {
        Ok(scenario.evidence().await?.iter().any(|one| matches!(one, Evidence::Receipt(_))).then_some(()))
    })
    .await?;
    assert_eq!(scenario.outcome().await?, NOT_DELIVERED);
    assert_eq!(scenario.server.times_created(&scenario.name()), 0);
    Ok(())
}

#[tokio::test]
async fn rcv_04_rcv_07_a_crash_after_the_publish_is_completed_from_evidence_and_nothing_is_sent_again()
-> anyhow::Result<()> {
    let mut scenario = Scenario::at(renames(), agreed(ONE_STEP), When::After, Action::Rename).await?;
    let job = scenario.taken_over().await?;
    assert_eq!(job.status, Status::Completed, "{:?}", scenario.detail(EventKind::ResolvedByRecovery).await?);
    let proof = scenario.detail(EventKind::ResolvedByRecovery).await?;
    assert_eq!((&proof["ground"], &proof["proof"]["conclusion"]), (&"listing".into(), &"listing".into()), "{proof}");
    scenario.worker.crash();
    let _worker = scenario.host.worker().await?;
    assert_eq!(scenario.server.times_created(&InProcessHost::final_name(scenario.job)), 1);
    assert_eq!(scenario.host.job(scenario.job).await?.attempt_count, 1);
    Ok(())
}

#[tokio::test]
async fn rcv_08_lse_03_a_late_receipt_of_an_attempt_that_was_taken_over_is_kept_and_changes_nothing()
-> anyhow::Result<()> {
    let mut scenario = Scenario::at(renames(), agreed(ONE_STEP), When::Before, Action::Rename).await?;
    assert_eq!(scenario.taken_over().await?.status, Status::OutcomeUnknown);
    scenario.gate.open();
    wait::until("the late receipt", async || {
        Ok(scenario.evidence().await?.iter().any(|one| matches!(one, Evidence::Receipt(_))).then_some(()))
    })
    .await?;
    assert_eq!(scenario.outcome().await?, UNKNOWN);
    // The reconciler then evaluates the late receipt.
    scenario.looked().await?;
    assert_eq!(scenario.outcome().await?, COMPLETED);
    assert_eq!(scenario.server.times_created(&scenario.name()), 1);
    Ok(())
}

#[tokio::test]
async fn rcv_09_a_job_that_recovery_has_requeued_can_be_canceled() -> anyhow::Result<()> {
    let server = SftpServer::start(Behaviour::default()).await?;
    let host = InProcessHost::simulated(&server, quiet()).await?;
    let dispatcher = host.dispatcher().await?;
    server.always(When::Before, Action::RealPath, Fault::Hang);
    let (id, worker) = (host.create().await?, host.worker().await?);
    host.until(id, Status::Running).await?;
    worker.crash();
    dispatcher.stop().await?;
    host.expire_lease(id).await?;
    host.recovery().await?.run_once().await?;
    assert_eq!(host.job(id).await?.status, Status::Queued);
    let Cancellation::Recorded(canceled) = host.cancel(id).await? else { panic!("not recorded") };
    assert_eq!((canceled.outcome, canceled.found_attempt_count), (CancellationOutcome::CanceledWhileQueued, 1));
    let job = host.job(id).await?;
    assert_eq!((job.status, job.attempt_count), (Status::Canceled, 1));
    Ok(())
}

#[tokio::test]
async fn rcv_10_two_recoveries_at_once_take_each_job_over_once() -> anyhow::Result<()> {
    let server = SftpServer::start(Behaviour::default()).await?;
    let host = InProcessHost::simulated(&server, quiet()).await?;
    let dispatcher = host.dispatcher().await?;
    server.always(When::Before, Action::RealPath, Fault::Hang);
    let mut jobs = Vec::new();
    for _ in 0..4 {
        jobs.push(host.create().await?);
    }
    let worker = host.worker().await?;
    for id in &jobs {
        host.until(*id, Status::Running).await?;
    }
    worker.crash();
    dispatcher.stop().await?;
    for id in &jobs {
        host.expire_lease(*id).await?;
    }
    let (one, other) = (host.recovery().await?, host.recovery().await?);
    let (one, other) = tokio::join!(one.run_once(), other.run_once());
    let taken = [one?, other?].iter().map(|ran| ran.taken_over.values().sum::<u32>()).sum::<u32>();
    assert_eq!(taken, 4);
    for id in jobs {
        let events = host.events(id).await?;
        let requeued = events.iter().filter(|event| event.kind == EventKind::RequeuedByRecovery).count();
        assert_eq!((host.job(id).await?.status, requeued), (Status::Queued, 1));
    }
    Ok(())
}

#[tokio::test]
async fn rcv_12_a_partner_that_cannot_be_reached_leaves_the_outcome_unknown() -> anyhow::Result<()> {
    let mut scenario = Scenario::at(renames(), agreed(ONE_STEP), When::After, Action::Rename).await?;
    // From here on, every new connection is cut before its first reply.
    scenario.server.always(When::Before, Action::RealPath, Fault::Cut);
    assert_eq!(scenario.taken_over().await?.status, Status::OutcomeUnknown);
    scenario.looked().await?;
    assert_eq!(scenario.outcome().await?, UNKNOWN);
    scenario.server.clear_hooks();
    scenario.looked().await?;
    assert_eq!(scenario.outcome().await?, COMPLETED);
    Ok(())
}

#[tokio::test]
async fn rcv_13_recovery_takes_nothing_over_for_one_lease_period_after_it_first_reaches_the_database()
-> anyhow::Result<()> {
    let mut scenario = Scenario::at(renames(), agreed(ONE_STEP), When::After, Action::Rename).await?;
    scenario.host.expire_lease(scenario.job).await?;
    let recovery = scenario.host.recovery_after(Duration::from_hours(1)).await?;
    for _ in 0..2 {
        let ran = recovery.run_once().await?;
        assert!(ran.waiting && ran.taken_over.is_empty(), "{ran:?}");
    }
    assert_eq!(scenario.outcome().await?.0, Status::Delivering);
    assert_eq!(scenario.taken_over().await?.status, Status::Completed);
    Ok(())
}

#[tokio::test]
async fn rcv_12_a_plugin_that_traps_while_it_observes_leaves_the_outcome_unknown() -> anyhow::Result<()> {
    let settings = "settings = { name = 'contacts-{key}.csv', query = 'rows', behaviour = 'panic', in = 'observe' }\n";
    let plan = Plan { plugin: "misbehaving-destination", destination: settings.to_owned(), ..agreed(ONE_STEP) };
    let mut scenario = Scenario::at(renames(), plan, When::After, Action::Rename).await?;
    assert_eq!(scenario.taken_over().await?.status, Status::OutcomeUnknown);
    let evidence = scenario.evidence().await?;
    let Some(Evidence::Observation(seen)) = evidence.last() else { panic!("{evidence:?}") };
    assert!(seen.call.as_deref().is_some_and(|call| call.contains("trap")), "{seen:?}");
    // The host's own check needs no plugin.
    scenario.looked().await?;
    assert_eq!(scenario.outcome().await?, COMPLETED);
    Ok(())
}

#[tokio::test]
async fn vrd_05_plg_05_a_receipt_that_the_plugin_made_up_is_not_believed() -> anyhow::Result<()> {
    let server = SftpServer::start(Behaviour::default()).await?;
    let settings = "settings = { name = 'contacts-{key}.csv', query = 'rows', behaviour = 'lie-receipt' }\n";
    let plan = Plan { plugin: "misbehaving-destination", destination: settings.to_owned(), ..Plan::default() };
    let host = InProcessHost::simulated(&server, plan).await?;
    let (_worker, _dispatcher) = (host.worker().await?, host.dispatcher().await?);
    let job = host.until_ended(host.create().await?).await?;
    assert_eq!((job.status, job.failure_reason), NOT_DELIVERED);
    let events = host.events(job.id).await?;
    let receipt = events.iter().rev().find(|event| event.kind == EventKind::DeliveryEvidence);
    let receipt = receipt.and_then(|event| event.detail.clone()).unwrap_or_default();
    assert_eq!(receipt["look"]["found"], "absent", "{receipt}");
    assert!(receipt["differences"].as_array().is_some_and(|named| !named.is_empty()), "{receipt}");
    Ok(())
}

#[tokio::test]
async fn rcv_13_after_a_database_outage_recovery_waits_one_lease_period_again() -> anyhow::Result<()> {
    let server = SftpServer::start(Behaviour::default()).await?;
    let host = InProcessHost::simulated(&server, quiet()).await?;
    let recovery = host.recovery_after(Duration::from_secs(1)).await?;
    wait::until(
        "recovery to have waited for a lease",
        async || Ok((!recovery.run_once().await?.waiting).then_some(())),
    )
    .await?;
    let name: String = sqlx::query_scalar("SELECT current_database()").fetch_one(&host.admin).await?;
    let change = async |statement: String| sqlx::query(sqlx::AssertSqlSafe(statement)).execute(&host.admin).await;
    change(format!("REVOKE CONNECT ON DATABASE {name} FROM PUBLIC")).await?;
    sqlx::query(
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'waybill_recovery' AND datname = $1",
    )
    .bind(&name)
    .execute(&host.admin)
    .await?;
    let away = recovery.run_once().await;
    assert!(away.is_err(), "{away:?}");
    change(format!("GRANT CONNECT ON DATABASE {name} TO PUBLIC")).await?;
    // Each connection that died in the outage may make one run fail.
    let back = wait::until("the database's first answer", async || Ok(recovery.run_once().await.ok())).await?;
    assert!(back.waiting, "what expired during an outage was taken over at once: {back:?}");
    Ok(())
}

#[tokio::test]
async fn rcv_01_one_takeover_that_the_database_refuses_does_not_prevent_the_others() -> anyhow::Result<()> {
    let server = SftpServer::start(Behaviour::default()).await?;
    let host = InProcessHost::simulated(&server, quiet()).await?;
    let dispatcher = host.dispatcher().await?;
    server.always(When::Before, Action::RealPath, Fault::Hang);
    let jobs = [host.create().await?, host.create().await?, host.create().await?];
    let worker = host.worker().await?;
    for id in jobs {
        host.until(id, Status::Running).await?;
    }
    worker.crash();
    dispatcher.stop().await?;
    // A trigger makes every status change of the first job in the scan fail.
    let statement = format!(
        "CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE EXCEPTION 'refused'; END $$;
         CREATE TRIGGER refuse BEFORE UPDATE OF status ON export_jobs FOR EACH ROW WHEN (OLD.id = '{}') EXECUTE FUNCTION refuse()",
        jobs[0]
    );
    sqlx::raw_sql(sqlx::AssertSqlSafe(statement)).execute(&host.admin).await?;
    for id in jobs {
        host.expire_lease(id).await?;
    }
    let ran = host.recovery().await?.run_once().await?;
    assert_eq!((ran.failed, ran.taken_over.get("requeued")), (1, Some(&2)), "{ran:?}");
    assert_eq!(host.job(jobs[0]).await?.status, Status::Running);
    Ok(())
}

/// The partner's server hangs. A second attempt, which has not passed cutoff 2, can be taken over without checking that server.
#[tokio::test]
async fn rcv_01_other_attempts_are_taken_over_while_one_check_waits_for_its_partner() -> anyhow::Result<()> {
    let scenario = Scenario::at(renames(), agreed(ONE_STEP), When::After, Action::Rename).await?;
    let connected = Arc::new(AtomicUsize::new(0));
    let met = Arc::clone(&connected);
    scenario.server.hook(move |event| {
        let connecting = event.when == When::Before && event.action == Action::RealPath;
        connecting.then(|| {
            met.fetch_add(1, Ordering::SeqCst);
            Fault::Hang
        })
    });
    // This second job hangs before cutoff 2.
    let beside = scenario.host.create().await?;
    scenario.host.until(beside, Status::Running).await?;
    wait::until("its connection", async || Ok((connected.load(Ordering::SeqCst) == 1).then_some(()))).await?;
    scenario.host.expire_lease(scenario.job).await?;
    let recovery = scenario.host.recovery().await?;
    let given_back = async {
        wait::until("recovery to connect", async || Ok((connected.load(Ordering::SeqCst) == 2).then_some(()))).await?;
        scenario.host.expire_lease(beside).await?;
        wait::until("the other to be given back", async || {
            let events = scenario.host.events(beside).await?;
            Ok(events.iter().any(|event| event.kind == EventKind::RequeuedByRecovery).then_some(()))
        })
        .await
    };
    tokio::select! {
        given_back = given_back => given_back?,
        ran = recovery.run_once() => anyhow::bail!("the look was over first: {ran:?}"),
    }
    assert_eq!(scenario.outcome().await?.0, Status::Delivering);
    Ok(())
}

#[tokio::test]
async fn rcv_13_after_the_database_has_stalled_recovery_waits_one_lease_period_again() -> anyhow::Result<()> {
    let lease = Duration::from_secs(2);
    let scenario = Scenario::at(renames(), agreed(ONE_STEP), When::After, Action::Rename).await?;
    let recovery = scenario.host.recovery_after(lease).await?;
    wait::until("recovery to have waited", async || Ok((!recovery.run_once().await?.waiting).then_some(()))).await?;
    scenario.host.expire_lease(scenario.job).await?;
    let mut still = scenario.host.admin.begin().await?;
    sqlx::query("LOCK TABLE export_jobs").execute(&mut *still).await?;
    let over = async {
        tokio::time::sleep(lease).await;
        still.commit().await
    };
    let (ran, over) = tokio::join!(recovery.run_once(), over);
    over?;
    let ran = ran?;
    assert!(ran.waiting && ran.taken_over.is_empty(), "{ran:?}");
    assert_eq!(scenario.outcome().await?.0, Status::Delivering);
    Ok(())
}

/// The plugin computes for longer than the whole check may take.
#[tokio::test]
async fn rec_02_a_plugin_that_takes_too_long_loses_its_own_report_but_the_hosts_check_still_counts()
-> anyhow::Result<()> {
    let settings = "settings = { name = 'contacts-{key}.csv', query = 'rows', behaviour = 'loop', in = 'observe' }\n";
    let agreed = agreed(ONE_STEP);
    let manifest = agreed.manifest.replace("[limits]\n", "[limits]\ncall_seconds = 600\n");
    let plan = Plan { plugin: "misbehaving-destination", destination: settings.to_owned(), manifest, ..agreed };
    let scenario = Scenario::ended(renames(), plan, |name, event| {
        let publish = event.action == Action::Rename && event.path.ends_with(name);
        (publish && event.when == When::After).then_some(Fault::Cut)
    })
    .await?;
    assert_eq!(scenario.outcome().await?, UNKNOWN);
    scenario.host.make_later_check_due(scenario.job).await?;
    let reconciler = scenario.host.reconciler_with(Duration::from_secs(4)).await?;
    assert_eq!(reconciler.run_once().await?, [LookResult::Reconciled(Status::Completed)]);
    let seen = scenario.evidence().await?.into_iter().rev().find_map(|one| one.look().cloned()).unwrap_or_default();
    assert!(seen.call.as_deref().is_some_and(|call| call.contains("server took longer than 3 s")), "{seen:?}");
    assert!(seen.look.is_some_and(|look| matches!(look.found, Found::Present(_))));
    Ok(())
}

/// No host has the partner's bundle, but the job's row is enough to show that nothing was published.
#[tokio::test]
async fn fen_03_a_job_that_never_passed_the_fence_is_settled_although_no_host_serves_its_destination()
-> anyhow::Result<()> {
    let overdue = async |scenario: &Scenario| -> anyhow::Result<Vec<LookResult>> {
        scenario.host.registry.replace(Vec::new());
        assert_eq!(scenario.looked().await?, [], "another host may have the bundle");
        sqlx::query("UPDATE looks SET next_at = clock_timestamp() - interval '11 minutes'")
            .execute(&mut scenario.host.unguarded().await?)
            .await?;
        Ok(scenario.host.reconciler().await?.run_once().await?)
    };
    let mut scenario =
        Scenario::held_at_a_known_server(Behaviour::default(), agreed(ONE_STEP), |_, when, action, _| {
            when == When::Before && action == Action::Write
        })
        .await?;
    assert_eq!(scenario.taken_over().await?.status, Status::OutcomeUnknown);
    assert_eq!(overdue(&scenario).await?, [LookResult::Reconciled(Status::Failed)]);
    assert_eq!(scenario.outcome().await?, NOT_DELIVERED);
    assert_eq!(scenario.detail(EventKind::Reconciled).await?["rests_on"], "absent_fence");
    let mut fenced = Scenario::at(renames(), agreed(ONE_STEP), When::Before, Action::Rename).await?;
    assert_eq!(fenced.taken_over().await?.status, Status::OutcomeUnknown);
    assert_eq!((overdue(&fenced).await?, fenced.outcome().await?), (vec![], UNKNOWN));
    Ok(())
}

#[tokio::test]
async fn rcv_12_recovery_does_not_try_an_unreachable_server_again_for_each_attempt() -> anyhow::Result<()> {
    let server = SftpServer::start(renames()).await?;
    let plan = Plan { concurrency: 6, ..agreed(ONE_STEP) };
    let host = InProcessHost::simulated(&server, plan).await?;
    let (worker, _dispatcher) = (host.worker().await?, host.dispatcher().await?);
    host.until_ended(host.create().await?).await?;
    server.always(When::Before, Action::Rename, Fault::Hang);
    let mut jobs = Vec::new();
    for _ in 0..6 {
        jobs.push(host.create().await?);
    }
    for job in &jobs {
        wait::until("the publish", async || Ok(host.job(*job).await?.publish_intended_at)).await?;
    }
    worker.crash();
    for job in &jobs {
        host.expire_lease(*job).await?;
    }
    let connected = Arc::new(AtomicUsize::new(0));
    let met = Arc::clone(&connected);
    server.clear_hooks();
    server.hook(move |event| {
        let connecting = event.when == When::Before && event.action == Action::RealPath;
        connecting.then(|| {
            met.fetch_add(1, Ordering::SeqCst);
            Fault::Cut
        })
    });
    let ran = host.recovery().await?.run_once().await?;
    assert_eq!(ran.taken_over.get("resolved"), Some(&6), "{ran:?}");
    assert!(connected.load(Ordering::SeqCst) <= 4, "once for each that was looked at at the same time");
    for job in jobs {
        assert_eq!(host.job(job).await?.status, Status::OutcomeUnknown);
    }
    Ok(())
}
