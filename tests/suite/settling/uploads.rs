//! Uploads that are ended early: by a takeover, as the lease keeper finds it, and by the time that a plugin's call has.

use std::time::Duration;

use anyhow::Context;
use waybill_rules::job::evidence::Answer;
use waybill_rules::job::status::{EventKind, Status};
use waybill_tests::in_process_host::PlannedQuery;
use waybill_tests::sftp_server::{Action, Fault, Gate, When};
use waybill_tests::{Database, Operation, Plan, wait};

use super::{NOT_DELIVERED, ONE_STEP, Silent, agreed, renames};

/// Three megabytes, so that much of the file is not on its way yet when its first bytes are written.
fn large(data: &Database) -> PlannedQuery {
    let sql = "select n as id, repeat(md5(n::text), 32) as name from generate_series(1, 3000) as n where :tenant::uuid is not null";
    PlannedQuery { url: data.url(), sql }
}

/// How long the job's file and its temporary are: what was to be sent, and what was.
async fn lengths(silent: &Silent) -> anyhow::Result<(u64, u64)> {
    let temporary = silent.temporary().await?;
    let expected = silent.host.job(silent.job).await?.expected.context("no file is expected")?;
    let written = silent.server.operations().into_iter().find_map(|done| match done.operation {
        Operation::Close { path, written, .. } if path.ends_with(&temporary) => Some(written),
        _ => None,
    });
    Ok((expected.bytes, written.context("the temporary file was not closed")?))
}

#[tokio::test]
async fn del_09_an_upload_that_outlasts_the_plugins_call_is_ended_and_its_temporary_is_removed() -> anyhow::Result<()> {
    let data = Database::fresh().await?;
    let mut plan = Plan { query: Some(large(&data)), ..agreed(ONE_STEP) };
    plan.manifest = plan.manifest.replace("[limits]", "[limits]\ndeliver_seconds = 1");
    let silent = Silent::ended(renames(), plan, |_, event| {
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
    assert_eq!((silent.stands().await?, silent.until_removal().await?), (NOT_DELIVERED, Answer::Acknowledged));
    let (expected, written) = lengths(&silent).await?;
    assert!(written < expected, "{written} of {expected} bytes were sent for nothing");
    Ok(())
}

#[tokio::test]
async fn lse_03_a_takeover_that_the_lease_keeper_finds_ends_the_upload_and_removes_its_temporary() -> anyhow::Result<()>
{
    let data = Database::fresh().await?;
    let plan = Plan { query: Some(large(&data)), renew_every: Duration::from_millis(200), ..agreed(ONE_STEP) };
    let first_write = |_: &str, when, action, _: &str| when == When::Before && action == Action::Write;
    let mut silent = Silent::held_at_a_known_server(renames(), plan, first_write).await?;
    let temporary = silent.temporary().await?;
    if let Some(dispatcher) = silent.dispatcher.take() {
        dispatcher.stop().await?;
    }
    // The keeper renews all the while, so it takes a moment at which recovery is faster.
    let recovery = silent.host.recovery().await?;
    wait::until("the takeover", async || {
        silent.host.expire_lease(silent.job).await?;
        recovery.run_once().await?;
        Ok((silent.host.job(silent.job).await?.status == Status::OutcomeUnknown).then_some(()))
    })
    .await?;
    // A renewal that matched nothing reads what was found, as its connection's last statement.
    wait::until("the renewal that finds the takeover", async || {
        let found: bool = sqlx::query_scalar(
            "SELECT EXISTS (
                SELECT FROM pg_stat_activity AS activity, export_attempt_events AS event
                WHERE activity.datname = current_database() AND activity.query LIKE '-- store::found%'
                  AND activity.state = 'idle' AND event.job_id = $1 AND event.kind = 'ResolvedByRecovery'
                  AND activity.query_start > event.recorded_at)",
        )
        .bind(silent.job)
        .fetch_one(&silent.host.admin)
        .await?;
        Ok(found.then_some(()))
    })
    .await?;
    silent.gate.open();
    assert_eq!(silent.until_removal().await?, Answer::Acknowledged);
    assert_eq!(silent.server.read(&temporary), None);
    let (expected, written) = lengths(&silent).await?;
    assert!(written < expected, "{written} of {expected} bytes were sent");
    assert_eq!(silent.server.times_created(&silent.name()), 0);
    let events = silent.host.events(silent.job).await?;
    assert!(events.iter().all(|event| event.kind != EventKind::PublishIntended), "the fence was passed");
    silent.looked().await?;
    assert_eq!(silent.stands().await?, NOT_DELIVERED);
    Ok(())
}
