//! The connection to the partner is cut at each request of a delivery: before the publish, during it, and after it.

use std::sync::{Arc, Mutex};

use waybill_rules::job::evidence::{Answer, Evidence};
use waybill_rules::job::status::{EventKind, Status};
use waybill_tests::proxy::{Fault as LineFault, Moment};
use waybill_tests::sftp_partner::like_openssh;
use waybill_tests::sftp_server::{Action, Behaviour, Event, Fault, Gate, RenameSteps, When};
use waybill_tests::{InProcessHost, Plan, Proxy, SftpServer, Sshd, wait};
use waybill_upkeep::LookResult;

use super::{COMPLETED, NOT_DELIVERED, ONE_STEP, Scenario, UNKNOWN, agreed, renames};
use crate::delivery::LONG;

/// Cuts the connection once, at the `nth` request of a delivery, counted from its baseline check.
struct Cut {
    when: When,
    nth: usize,
    looks: usize,
    requests: usize,
    met: Option<(Action, String)>,
}

impl Cut {
    const fn at(when: When, nth: usize) -> Self {
        Self { when, nth, looks: 0, requests: 0, met: None }
    }

    fn meets(&mut self, event: &Event<'_>) -> Option<Fault> {
        let final_name = event.path.contains("contacts-");
        if self.met.is_some() || !(final_name || event.path.contains(".part")) {
            return None;
        }
        // The first check of the final name comes before cutoff 2. The second is the baseline check.
        self.looks += usize::from(final_name && event.action == Action::Stat && event.when == When::Before);
        if self.looks < 2 || event.when != self.when {
            return None;
        }
        self.requests += 1;
        (self.requests == self.nth).then(|| {
            self.met = Some((event.action, event.path.to_owned()));
            Fault::Cut
        })
    }
}

/// Repeats a delivery, and cuts its connection one request later each time, until the cut hits the publish.
async fn cut_at_each_request(behaviour: Behaviour, publish: Action) -> anyhow::Result<()> {
    let server = SftpServer::start(behaviour).await?;
    let host = InProcessHost::simulated(&server, agreed(ONE_STEP)).await?;
    let (_worker, _dispatcher) = (host.worker().await?, host.dispatcher().await?);
    // The first job runs the server check, so that later jobs make only their own requests.
    host.until(host.create().await?, Status::Completed).await?;
    let cut = Arc::new(Mutex::new(Cut::at(When::Before, usize::MAX)));
    let asked = Arc::clone(&cut);
    server.hook(move |event| asked.lock().unwrap().meets(event));
    for when in [When::Before, When::After] {
        let mut cut_at = Vec::new();
        loop {
            *cut.lock().unwrap() = Cut::at(when, cut_at.len() + 1);
            let id = host.create().await?;
            let job = host.until_ended(id).await?;
            let met = cut.lock().unwrap().met.take();
            let (action, path) = met.ok_or_else(|| anyhow::anyhow!("nothing was cut: {job:?}"))?;
            cut_at.push(action);
            let place = format!("{when:?} {action:?} {path}");
            if action == publish {
                assert_eq!((job.status, job.failure_reason), UNKNOWN, "{place}");
                // The publish may still take effect, so the host keeps the temporary file. The test removes it, so that it
                // does not affect later rounds.
                server.names_in("/").iter().filter(|name| name.starts_with('.')).for_each(|left| {
                    server.collect(left);
                });
                break;
            }
            assert_eq!((job.status, job.failure_reason), NOT_DELIVERED, "{place}");
            let name = InProcessHost::final_name(id);
            assert_eq!((server.read(&name), server.times_created(&name)), (None, 0), "{place}");
            assert_eq!(job.publish_intended_at, None, "{place}");
            // The host removes the partial upload over a new connection.
            wait::until(&format!("nothing to be left ({place})"), async || {
                Ok((!server.names_in("/").iter().any(|name| name.starts_with('.'))).then_some(()))
            })
            .await?;
        }
        for action in [Action::Stat, Action::Open, Action::Write, Action::Close, publish] {
            assert!(cut_at.contains(&action), "{when:?}: no {action:?} among {cut_at:?}");
        }
    }
    Ok(())
}

#[tokio::test]
async fn del_03_a_cut_at_any_request_before_the_rename_leaves_no_final_name_and_is_not_delivered() -> anyhow::Result<()>
{
    cut_at_each_request(renames(), Action::Rename).await
}

#[tokio::test]
async fn del_03_a_cut_at_any_request_before_the_link_leaves_no_final_name_and_is_not_delivered() -> anyhow::Result<()> {
    cut_at_each_request(Behaviour::default(), Action::Link).await
}

#[tokio::test]
async fn del_03_a_cut_among_pipelined_requests_is_not_delivered() -> anyhow::Result<()> {
    cut_at_each_request(like_openssh(), Action::Link).await
}

/// A delivery whose connection is cut at the RENAME to the final name: before it takes effect, after that, or between its two
/// steps.
async fn cut_at_the_publish(when: When, plan: Plan) -> anyhow::Result<Scenario> {
    let two_steps = Behaviour { rename_steps: RenameSteps::LinkThenRemove, ..renames() };
    let behaviour = if when == When::Between { two_steps } else { renames() };
    let scenario = Scenario::ended(behaviour, plan, move |name, event| {
        (event.when == when && event.action == Action::Rename && event.path.ends_with(name)).then_some(Fault::Cut)
    })
    .await?;
    assert_eq!(scenario.outcome().await?, UNKNOWN, "{when:?}");
    assert_eq!(scenario.server.times_created(&scenario.name()), 1);
    let unanswered = scenario
        .evidence()
        .await?
        .into_iter()
        .any(|one| matches!(one, Evidence::Publish { answer: Answer::Unanswered { .. }, .. }));
    assert!(unanswered, "the journal does not say that the publish was not answered");
    Ok(scenario)
}

/// Asserts that the next check settles the job as Completed by this kind of evidence, and that nothing was sent again.
async fn completes_by(scenario: &Scenario, kind: &str) -> anyhow::Result<()> {
    assert_eq!(scenario.looked().await?, [LookResult::Reconciled(Status::Completed)]);
    assert_eq!(scenario.outcome().await?, COMPLETED);
    assert_eq!(scenario.detail(EventKind::Reconciled).await?["proof"]["conclusion"], kind);
    assert_eq!(scenario.server.times_created(&scenario.name()), 1);
    Ok(())
}

#[tokio::test]
async fn del_03_a_cut_at_the_publish_is_settled_later_by_the_listing() -> anyhow::Result<()> {
    let scenario = cut_at_the_publish(When::After, agreed(ONE_STEP)).await?;
    assert_eq!(scenario.detail(EventKind::Finished).await?["proof"]["code"], "interrupted");
    completes_by(&scenario, "listing").await
}

#[tokio::test]
async fn del_03_a_cut_at_the_publish_is_settled_later_by_the_checksum() -> anyhow::Result<()> {
    // This contract does not allow a listing to count as evidence.
    let mut plan = agreed("one_name_space = true");
    plan.manifest = plan.manifest.replace("read_back_mib = 0", "read_back_mib = 1");
    let scenario = cut_at_the_publish(When::After, plan).await?;
    completes_by(&scenario, "checksum").await
}

#[tokio::test]
async fn del_03_a_cut_at_the_publish_is_settled_later_by_an_acknowledgment_that_quotes_the_attempt()
-> anyhow::Result<()> {
    let contract = "[contract.acknowledgment]\nname = '{final}.ack'\naccept = '^ok (?P<key>\\S+) (?P<attempt>\\S+)'\nperiod_seconds = 3600";
    let scenario = cut_at_the_publish(When::After, agreed(contract)).await?;
    // The partner took the file, so neither listing nor checksum is left.
    assert!(scenario.server.collect(&scenario.name()));
    assert_eq!(scenario.looked().await?, [LookResult::Open]);
    let job = scenario.host.job(scenario.job).await?;
    let words = format!("ok {} {}\n", job.delivery_key, job.attempt.unwrap_or_default());
    scenario.server.put(&format!("{}.ack", scenario.name()), words)?;
    completes_by(&scenario, "acknowledged_attempt").await
}

#[tokio::test]
async fn del_03_a_cut_before_the_publish_takes_effect_is_unknown_until_the_temporary_file_is_removed()
-> anyhow::Result<()> {
    let scenario = cut_at_the_publish(When::Before, agreed(ONE_STEP)).await?;
    assert_eq!(scenario.server.read(&scenario.name()), None);
    assert_eq!(scenario.looked().await?, [LookResult::Removed]);
    assert_eq!(scenario.outcome().await?, UNKNOWN);
    assert_eq!(scenario.looked().await?, [LookResult::Reconciled(Status::Failed)]);
    assert_eq!(scenario.outcome().await?, NOT_DELIVERED);
    assert_eq!(scenario.detail(EventKind::Reconciled).await?["proof"]["conclusion"], "temporary_removed");
    Ok(())
}

#[tokio::test]
async fn del_03_a_cut_between_the_two_steps_of_a_rename_is_settled_only_by_the_checksum() -> anyhow::Result<()> {
    let contract = "publishes_whole = true\none_name_space = true\nmay_remove_temporaries = true";
    let scenario = cut_at_the_publish(When::Between, agreed(contract)).await?;
    for _ in 0..2 {
        assert_eq!(scenario.looked().await?, [LookResult::Open]);
        assert_eq!((scenario.outcome().await?, scenario.removals().await?), (UNKNOWN, 0));
    }
    let mut plan = agreed(contract);
    plan.manifest = plan.manifest.replace("read_back_mib = 0", "read_back_mib = 1");
    let scenario = cut_at_the_publish(When::Between, plan).await?;
    completes_by(&scenario, "checksum").await
}

#[tokio::test]
async fn del_03_a_cut_right_after_an_acknowledged_publish_is_unknown_until_a_later_check() -> anyhow::Result<()> {
    let mut renamed = false;
    let scenario = Scenario::ended(renames(), agreed(ONE_STEP), move |name, event| {
        if !event.path.ends_with(name) {
            return None;
        }
        let cut = renamed && event.action == Action::Stat;
        renamed |= event.when == When::After && event.action == Action::Rename;
        cut.then_some(Fault::Cut).inspect(|_| renamed = false)
    })
    .await?;
    assert_eq!(scenario.outcome().await?, UNKNOWN);
    let acknowledged = scenario
        .evidence()
        .await?
        .into_iter()
        .any(|one| matches!(one, Evidence::Publish { answer: Answer::Acknowledged, .. }));
    assert!(acknowledged, "the journal does not say that the publish was acknowledged");
    completes_by(&scenario, "listing").await
}

/// Delivers to OpenSSH, and stops the server just after the job has recorded its `nth` piece of evidence. The server is
/// started again once the job has ended.
async fn openssh_gone(nth: usize) -> anyhow::Result<(Sshd, InProcessHost, uuid::Uuid)> {
    let mut server = Sshd::start().await?;
    let host = InProcessHost::openssh(&server, Plan { renew_every: LONG, ..agreed(ONE_STEP) }).await?;
    let line = Proxy::before(&host.database)?;
    let (_worker, _dispatcher) = (host.worker_on(&line).await?, host.dispatcher().await?);
    host.until(host.create().await?, Status::Completed).await?;
    let gate = Gate::default();
    let _struck = line.at_nth("append_evidence", nth, LineFault::hold(Moment::After, gate.clone()));
    let id = host.create().await?;
    gate.reached().await?;
    server.stop().await?;
    gate.open();
    host.until_ended(id).await?;
    server.start_again().await?;
    Ok((server, host, id))
}

#[tokio::test]
async fn del_03_if_openssh_stops_before_the_first_byte_there_is_no_final_name_and_the_job_is_not_delivered()
-> anyhow::Result<()> {
    let (server, host, id) = openssh_gone(1).await?;
    let job = host.job(id).await?;
    assert_eq!((job.status, job.failure_reason), NOT_DELIVERED);
    assert_eq!(server.times_created(&InProcessHost::final_name(id))?, 0);
    assert!(!server.files().join(InProcessHost::final_name(id)).exists());
    Ok(())
}

#[tokio::test]
async fn del_03_if_openssh_stops_after_the_publish_the_outcome_is_unknown_until_it_is_back() -> anyhow::Result<()> {
    let (server, host, id) = openssh_gone(2).await?;
    let job = host.job(id).await?;
    assert_eq!((job.status, job.failure_reason), UNKNOWN);
    host.make_later_check_due(id).await?;
    assert_eq!(host.reconciler().await?.run_once().await?, [LookResult::Reconciled(Status::Completed)]);
    assert_eq!(server.times_created(&InProcessHost::final_name(id))?, 1);
    assert!(server.files().join(InProcessHost::final_name(id)).exists());
    Ok(())
}

#[tokio::test]
async fn plg_03_after_cutoff_two_a_plugin_trap_is_judged_by_the_recorded_evidence_and_completes_nothing_by_itself()
-> anyhow::Result<()> {
    for (behaviour, outcome, code) in
        [("panic-after-send", NOT_DELIVERED, "never_sent"), ("panic-after-publish", UNKNOWN, "interrupted")]
    {
        let destination =
            format!("settings = {{ name = 'contacts-{{key}}.csv', query = 'rows', behaviour = '{behaviour}' }}\n");
        let plan = Plan { plugin: "misbehaving-destination", destination, ..agreed(ONE_STEP) };
        let scenario = Scenario::ended(renames(), plan, |_, _| None).await?;
        assert_eq!(scenario.outcome().await?, outcome, "{behaviour}");
        assert_eq!(scenario.detail(EventKind::Finished).await?["proof"]["code"], code, "{behaviour}");
        if outcome == UNKNOWN {
            completes_by(&scenario, "listing").await?;
        }
    }
    Ok(())
}
