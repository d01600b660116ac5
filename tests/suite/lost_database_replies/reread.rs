//! The database's reply is lost, but the job's row can be read. An attempt that finds its own write there continues.

use std::time::Duration;

use waybill_rules::job::status::{EventKind, Status};
use waybill_tests::proxy::{Fault, Moment};
use waybill_tests::sftp_server::Gate;
use waybill_tests::{InProcessHost, Plan, Proxy, Sshd};

use super::{DELIVERED, OnTheLine};
use crate::delivery::kinds;

async fn cut_after(statement: &str) -> anyhow::Result<()> {
    let on = OnTheLine::new().await?;
    let cut = on.line.at(statement, Fault::cut(Moment::After));
    let job = on.host.create().await?;
    cut.happened().await?;
    on.assert_delivered_once(job).await?;
    on.until_settled(job).await
}

#[tokio::test]
async fn lst_01_a_worker_finds_its_claim_and_goes_on() -> anyhow::Result<()> {
    cut_after("claim").await
}

#[tokio::test]
async fn lst_01_a_worker_finds_its_authorization_and_goes_on() -> anyhow::Result<()> {
    cut_after("authorize_delivery").await
}

#[tokio::test]
async fn lst_01_a_worker_finds_its_fence_and_publishes() -> anyhow::Result<()> {
    cut_after("intend_publish").await
}

#[tokio::test]
async fn lst_01_a_worker_finds_its_terminal_write() -> anyhow::Result<()> {
    cut_after("finish_delivery").await
}

/// This simulates a power loss at the database's machine: the connection stays open, and no reply ever comes.
#[tokio::test]
async fn lst_01_a_terminal_write_that_is_never_answered_is_found_in_the_row() -> anyhow::Result<()> {
    let on = OnTheLine::with(Plan::default(), Duration::from_secs(1)).await?;
    let silence = Gate::default();
    let _struck = on.line.at("finish_delivery", Fault::hold(Moment::After, silence.clone()));
    let job = on.host.create().await?;
    silence.reached().await?;
    on.assert_delivered_once(job).await?;
    assert!(on.worker.stop().await?, "the attempt waits for an answer that never comes");
    Ok(())
}

/// The reply is lost at every transition of a single delivery. The server is OpenSSH, and the test checks its own log.
#[tokio::test]
async fn lst_01_a_job_is_delivered_once_although_the_reply_to_every_transition_is_lost() -> anyhow::Result<()> {
    let server = Sshd::start().await?;
    let host = InProcessHost::openssh(&server, Plan::default()).await?;
    let line = Proxy::before(&host.database)?;
    let (worker, _dispatcher) = (host.worker_on(&line).await?, host.dispatcher().await?);
    let cuts = ["claim", "authorize_delivery", "intend_publish", "finish_delivery"]
        .map(|statement| line.at(statement, Fault::cut(Moment::After)));
    let id = host.create().await?;
    let job = host.until_ended(id).await?;
    assert_eq!((job.status, job.attempt_count), (Status::Completed, 1));
    assert!(worker.stop().await?);
    assert!(cuts.iter().all(waybill_tests::proxy::Struck::has_happened));
    assert_eq!(kinds(&host.events(id).await?), DELIVERED);
    assert_eq!(server.times_created(&InProcessHost::final_name(id))?, 1);
    Ok(())
}

/// The statement never reaches the database, so cutoff 2 has not happened. The row shows the attempt as still Running, and
/// the worker asks again.
#[tokio::test]
async fn lst_01_an_authorization_that_never_arrived_is_asked_for_again() -> anyhow::Result<()> {
    let on = OnTheLine::new().await?;
    let cut = on.line.at("authorize_delivery", Fault::cut(Moment::Before));
    let job = on.host.create().await?;
    cut.happened().await?;
    on.assert_delivered_once(job).await
}

#[tokio::test]
async fn lst_01_a_fence_or_a_terminal_write_that_never_arrived_is_repeated_and_the_publish_is_not() -> anyhow::Result<()>
{
    let on = OnTheLine::new().await?;
    for statement in ["intend_publish", "finish_delivery"] {
        let cut = on.line.at(statement, Fault::cut(Moment::Before));
        let job = on.host.create().await?;
        cut.happened().await?;
        assert_eq!(on.host.until_ended(job).await?.status, Status::Completed);
        assert_eq!(on.server.times_created(&InProcessHost::final_name(job)), 1);
        assert_eq!(
            kinds(&on.host.events(job).await?),
            [EventKind::Claimed, EventKind::DeliveryAuthorized, EventKind::PublishIntended, EventKind::Finished]
        );
    }
    Ok(())
}
