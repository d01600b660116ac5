//! Whichever statement of a delivery is cut, before or after its commit, no request that changes anything at the partner is
//! sent twice. The tests check the server's own log.

use std::collections::{BTreeMap, BTreeSet};

use uuid::Uuid;
use waybill_rules::job::status::Status;
use waybill_tests::proxy::{Fault, Moment};
use waybill_tests::{InProcessHost, wait};

use super::OnTheLine;

/// Statements that run periodically during an attempt. A lost one is simply repeated in the next period.
const BESIDE: [&str; 3] = ["receive_wakeups", "renew", "watch_stop"];

/// Every statement that an undisturbed delivery executes, each with its ordinal among the executions of that statement.
async fn path(on: &OnTheLine) -> anyhow::Result<Vec<(String, usize)>> {
    let before = on.line.executed().len();
    on.host.until(on.host.create().await?, Status::Completed).await?;
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    let mut path = Vec::new();
    for statement in on.line.executed().split_off(before) {
        // Only the store's own statements count. The connection also carries sqlx's queries about types.
        if statement.chars().next().is_some_and(char::is_uppercase) || BESIDE.contains(&statement.as_str()) {
            continue;
        }
        let count = counts.entry(statement.clone()).or_default();
        *count += 1;
        path.push((statement, *count));
    }
    for boundary in ["claim", "authorize_delivery", "append_evidence", "intend_publish", "finish_delivery"] {
        anyhow::ensure!(counts.contains_key(boundary), "the delivery did not pass {boundary}: {path:?}");
    }
    Ok(path)
}

/// Delivers one job, cuts the connection at this execution of a statement, and lets the remaining work be picked up again.
async fn deliver(on: OnTheLine, cut: &(String, usize), moment: Moment) -> anyhow::Result<(OnTheLine, Uuid)> {
    let (statement, nth) = cut;
    let struck = on.line.at_nth(statement, *nth, Fault::cut(moment));
    let job = on.host.create().await?;
    struck.happened().await?;
    if !gives_up(cut) {
        wait::until(&format!("the job to come past cutoff 2 after {statement} was cut"), async || {
            let status = on.host.job(job).await?.status;
            if status == Status::Queued {
                on.redeliver(job).await?;
            }
            Ok((status.is_terminal() || status == Status::Delivering).then_some(()))
        })
        .await?;
    }
    let on = on.worker_ended().await?;
    match on.host.job(job).await?.status {
        Status::Delivering => on.resolve(job).await?,
        Status::Running => on.requeue(job).await?,
        _ => {}
    }
    on.host.until_ended(job).await?;
    // Any remaining wake-up finds that the job has ended.
    on.redeliver(job).await?;
    on.until_settled(job).await?;
    Ok((on, job))
}

/// True for a read that the attempt needs before it sends anything. If that read is lost, the attempt ends without a write,
/// and recovery requeues it.
fn gives_up((statement, nth): &(String, usize)) -> bool {
    matches!((statement.as_str(), *nth), ("find_check", 1))
}

async fn no_call_is_repeated(moment: Moment) -> anyhow::Result<()> {
    let mut on = OnTheLine::new().await?.proven().await?;
    for cut in path(&on).await? {
        let (after, job) = Box::pin(deliver(on, &cut, moment)).await?;
        on = after;
        let place = format!("{cut:?} was cut {moment:?}");
        assert!(on.server.times_created(&InProcessHost::final_name(job)) <= 1, "{place}: published twice");
        let asked: Vec<String> = on.writes_about(job).iter().map(|operation| format!("{operation:?}")).collect();
        let once: BTreeSet<&String> = asked.iter().collect();
        assert_eq!(once.len(), asked.len(), "{place}: something was asked twice: {asked:#?}");
        let ended = on.host.job(job).await?;
        assert_eq!(ended.attempt_count, if gives_up(&cut) { 2 } else { 1 }, "{place}: {ended:?}");
    }
    Ok(())
}

#[tokio::test]
async fn lst_05_no_external_call_is_repeated_after_a_request_that_never_arrived() -> anyhow::Result<()> {
    no_call_is_repeated(Moment::Before).await
}

#[tokio::test]
async fn lst_05_no_external_call_is_repeated_after_a_lost_reply() -> anyhow::Result<()> {
    no_call_is_repeated(Moment::After).await
}
