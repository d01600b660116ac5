//! Uploads that end early, because the lease keeper notices a takeover or because the plugin's call runs out of time.

use std::time::Duration;

use anyhow::Context;
use waybill_rules::job::evidence::Answer;
use waybill_rules::job::status::{EventKind, Status};
use waybill_tests::in_process_host::PlannedQuery;
use waybill_tests::sftp_server::{Action, Fault, Gate, When};
use waybill_tests::{Database, Operation, Plan, wait};

use super::{NOT_DELIVERED, ONE_STEP, Scenario, agreed, renames};

/// A query for three megabytes, so that much of the file is still unsent when its first bytes are written.
fn large(data: &Database) -> PlannedQuery {
    let sql = "select n as id, repeat(md5(n::text), 32) as name from generate_series(1, 3000) as n where :tenant::uuid is not null";
    PlannedQuery { url: data.url(), sql }
}

/// The size of the job's file, and the number of bytes that were written to its temporary file.
async fn lengths(scenario: &Scenario) -> anyhow::Result<(u64, u64)> {
    let temporary = scenario.temporary().await?;
    let expected = scenario.host.job(scenario.job).await?.expected.context("no file is expected")?;
    let written = scenario.server.operations().into_iter().find_map(|done| match done.operation {
        Operation::Close { path, written, .. } if path.ends_with(&temporary) => Some(written),
        _ => None,
    });
    Ok((expected.bytes, written.context("the temporary file was not closed")?))
}

#[tokio::test]
async fn del_09_an_upload_that_outlasts_the_plugins_time_limit_is_ended_and_its_temporary_file_is_removed()
-> anyhow::Result<()> {
    let data = Database::fresh().await?;
    let mut plan = Plan { query: Some(large(&data)), ..agreed(ONE_STEP) };
    plan.manifest = plan.manifest.replace("[limits]", "[limits]\ndeliver_seconds = 1");
    let scenario = Scenario::ended(renames(), plan, |_, event| {
        let gate = Gate::default();
        let slow = (event.when, event.action) == (When::Before, Action::Write);
        slow.then(|| {
            let written = gate.clone();
            tokio::spawn(async move {
                tokio::time::sleep(Duration::from_millis(200)).await;
                written.open();
            });
            Fault::Wait(gate)
        })
    })
    .await?;
    assert_eq!((scenario.outcome().await?, scenario.until_removal().await?), (NOT_DELIVERED, Answer::Acknowledged));
    let (expected, written) = lengths(&scenario).await?;
    assert!(written < expected, "{written} of {expected} bytes were sent for nothing");
    Ok(())
}

#[tokio::test]
async fn lse_03_a_takeover_that_the_lease_keeper_notices_ends_the_upload_and_removes_its_temporary_file()
-> anyhow::Result<()> {
    let data = Database::fresh().await?;
    let plan = Plan { query: Some(large(&data)), renew_every: Duration::from_millis(200), ..agreed(ONE_STEP) };
    let first_write = |_: &str, when, action, _: &str| when == When::Before && action == Action::Write;
    let mut scenario = Scenario::held_at_a_known_server(renames(), plan, first_write).await?;
    let temporary = scenario.temporary().await?;
    if let Some(dispatcher) = scenario.dispatcher.take() {
        dispatcher.stop().await?;
    }
    // The lease keeper keeps renewing, so the test repeats the expiry until recovery wins the race.
    let recovery = scenario.host.recovery().await?;
    wait::until("the takeover", async || {
        scenario.host.expire_lease(scenario.job).await?;
        recovery.run_once().await?;
        Ok((scenario.host.job(scenario.job).await?.status == Status::OutcomeUnknown).then_some(()))
    })
    .await?;
    // A renewal that updates no row then reads the job's state. That read shows as the last statement of its connection.
    wait::until("the renewal that finds the takeover", async || {
        let found: bool = sqlx::query_scalar(
            "SELECT EXISTS (
                SELECT FROM pg_stat_activity AS activity, export_attempt_events AS event
                WHERE activity.datname = current_database() AND activity.query LIKE '-- store::found%'
                  AND activity.state = 'idle' AND event.job_id = $1 AND event.kind = 'ResolvedByRecovery'
                  AND activity.query_start > event.recorded_at)",
        )
        .bind(scenario.job)
        .fetch_one(&scenario.host.admin)
        .await?;
        Ok(found.then_some(()))
    })
    .await?;
    scenario.gate.open();
    assert_eq!(scenario.until_removal().await?, Answer::Acknowledged);
    assert_eq!(scenario.server.read(&temporary), None);
    let (expected, written) = lengths(&scenario).await?;
    assert!(written < expected, "{written} of {expected} bytes were sent");
    assert_eq!(scenario.server.times_created(&scenario.name()), 0);
    let events = scenario.host.events(scenario.job).await?;
    assert!(events.iter().all(|event| event.kind != EventKind::PublishIntended), "the fence was passed");
    scenario.looked().await?;
    assert_eq!(scenario.outcome().await?, NOT_DELIVERED);
    Ok(())
}
