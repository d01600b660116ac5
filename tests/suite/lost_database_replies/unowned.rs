//! While the database's reply is on its way, somebody else changes the job. The attempt then finds its id in another state,
//! or not at all, and writes nothing to the row.

use uuid::Uuid;
use waybill_rules::job::status::{EventKind, Status};
use waybill_tests::InProcessHost;
use waybill_tests::proxy::{Fault, Moment};
use waybill_tests::sftp_server::Gate;

use super::OnTheLine;
use crate::delivery::kinds;

/// Blocks a statement, lets recovery take the attempt over, and cuts the connection. Once the worker has ended, asserts that
/// the row is still as recovery left it, and returns the job.
async fn taken_over_while(statement: &str, moment: Moment) -> anyhow::Result<(OnTheLine, Uuid)> {
    let on = Box::pin(OnTheLine::new().await?.proven()).await?;
    let gate = Gate::default();
    let cut = on.line.at(statement, Fault::cut(moment).held_by(&gate));
    let job = on.host.create().await?;
    gate.reached().await?;
    on.resolve(job).await?;
    let row = on.row(job).await?;
    gate.open();
    cut.happened().await?;
    let on = Box::pin(on.worker_ended()).await?;
    assert_eq!(on.row(job).await?, row, "the worker wrote to the row");
    assert_eq!(on.host.job(job).await?.status, Status::OutcomeUnknown);
    Ok((on, job))
}

#[tokio::test]
async fn lst_04_after_cutoff_two_the_worker_finds_itself_taken_over_and_sends_nothing() -> anyhow::Result<()> {
    let (on, job) = Box::pin(taken_over_while("authorize_delivery", Moment::After)).await?;
    let events = on.host.events(job).await?;
    assert_eq!(kinds(&events), [EventKind::Claimed, EventKind::DeliveryAuthorized, EventKind::ResolvedByRecovery]);
    assert_eq!(on.writes_about(job), [], "something was sent");
    Ok(())
}

#[tokio::test]
async fn lst_04_after_the_fence_the_worker_finds_itself_taken_over_and_publishes_nothing() -> anyhow::Result<()> {
    let (on, job) = Box::pin(taken_over_while("intend_publish", Moment::After)).await?;
    let mut expected = vec![EventKind::Claimed, EventKind::DeliveryAuthorized, EventKind::PublishIntended];
    expected.push(EventKind::ResolvedByRecovery);
    assert_eq!(kinds(&on.host.events(job).await?), expected);
    assert_eq!(on.server.times_created(&InProcessHost::final_name(job)), 0);
    Ok(())
}

#[tokio::test]
async fn lst_04_a_terminal_write_that_comes_too_late_changes_nothing() -> anyhow::Result<()> {
    let (on, job) = Box::pin(taken_over_while("finish_delivery", Moment::Before)).await?;
    let events = on.host.events(job).await?;
    assert_eq!(kinds(&events).last(), Some(&EventKind::ResolvedByRecovery));
    assert!(!kinds(&events).contains(&EventKind::Finished));
    assert_eq!(on.server.times_created(&InProcessHost::final_name(job)), 1, "what was done stays done");
    Ok(())
}

/// The claim is taken over before its reply arrives, and the requeued job belongs to another attempt.
#[tokio::test]
async fn lst_04_after_a_requeue_the_late_claimer_does_nothing() -> anyhow::Result<()> {
    let on = Box::pin(OnTheLine::new().await?.proven()).await?;
    let gate = Gate::default();
    let cut = on.line.at("claim", Fault::cut(Moment::After).held_by(&gate));
    let job = on.host.create().await?;
    gate.reached().await?;
    let first = on.attempt(job).await?;
    on.requeue(job).await?;
    let other = on.host.worker().await?;
    let ended = on.host.until_ended(job).await?;
    assert_eq!((ended.status, ended.attempt_count), (Status::Completed, 2));
    let row = on.row(job).await?;
    gate.open();
    cut.happened().await?;
    let on = Box::pin(on.worker_ended()).await?;
    assert!(other.stop().await?);
    assert_eq!(on.row(job).await?, row);
    let of_the_first = on.host.events(job).await?;
    let of_the_first: Vec<EventKind> =
        of_the_first.iter().filter(|event| event.attempt == first).map(|event| event.kind).collect();
    assert_eq!(of_the_first, [EventKind::Claimed, EventKind::RequeuedByRecovery]);
    assert_eq!(on.server.times_created(&InProcessHost::final_name(job)), 1);
    Ok(())
}
