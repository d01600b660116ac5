//! OpenSSH gets several requests at once. Each of their replies still counts.

use std::sync::{Arc, Mutex};

use waybill_rules::job::status::{FailureReason, Status};
use waybill_tests::sftp_partner::{flushes_folder, like_openssh};
use waybill_tests::sftp_server::{Action, Behaviour, Fault, HardLink, When};
use waybill_tests::{InProcessHost, Plan, SftpServer};

#[tokio::test]
async fn a_small_file_is_flushed_measured_linked_read_back_and_seen_again() -> anyhow::Result<()> {
    use Action::{Close, Fsync, Link, Open, Read, Remove, Stat, Write};
    let server = SftpServer::start(like_openssh()).await?;
    let host = InProcessHost::simulated(&server, Plan::default()).await?;
    let (_worker, _dispatcher) = (host.worker().await?, host.dispatcher().await?);
    host.until(host.create().await?, Status::Completed).await?;
    let requests = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&requests);
    server.hook(move |event| {
        let is_about_a_file = event.path.contains("contacts-") || event.path.contains(".part") || flushes_folder(event);
        seen.lock().unwrap().extend((event.when == When::Before && is_about_a_file).then_some(event.action));
        None
    });
    host.until(host.create().await?, Status::Completed).await?;
    let (upload, publish) = ([Stat, Stat, Open, Write, Fsync, Close, Stat], [Link, Stat, Open, Fsync, Close, Remove]);
    assert_eq!(*requests.lock().unwrap(), [&upload[..], &publish, &[Open, Read, Close, Stat, Stat]].concat());
    Ok(())
}

#[tokio::test]
async fn no_refusal_is_hidden_by_the_replies_behind_it() -> anyhow::Result<()> {
    let refusal = Fault::refuse(4, "no room");
    for (action, fault) in [
        (Action::Write, refusal.clone()),
        (Action::Fsync, refusal.clone()),
        (Action::Close, refusal),
        (Action::Stat, Fault::ReportSize(3)),
    ] {
        let server = SftpServer::start(like_openssh()).await?;
        let host = InProcessHost::simulated(&server, Plan::default()).await?;
        let (_worker, _dispatcher) = (host.worker().await?, host.dispatcher().await?);
        host.until(host.create().await?, Status::Completed).await?;
        server.hook(move |event| {
            ((event.when, event.action) == (When::Before, action) && event.path.contains(".part"))
                .then(|| fault.clone())
        });
        let job = host.until_ended(host.create().await?).await?;
        assert_eq!(
            (job.failure_reason, job.publish_intended_at),
            (Some(FailureReason::NotDelivered), None),
            "{action:?}"
        );
    }
    Ok(())
}

#[tokio::test]
async fn a_link_that_was_confirmed_but_not_made_and_a_file_that_our_read_removed_both_end_as_unknown()
-> anyhow::Result<()> {
    let server = Arc::new(SftpServer::start(like_openssh()).await?);
    let host = InProcessHost::simulated(&server, Plan::default()).await?;
    let (_worker, _dispatcher) = (host.worker().await?, host.dispatcher().await?);
    host.until(host.create().await?, Status::Completed).await?;

    server.set_behaviour(Behaviour { hard_link: HardLink::Lies, ..like_openssh() });
    assert_eq!(host.until_ended(host.create().await?).await?.status, Status::OutcomeUnknown);

    server.set_behaviour(like_openssh());
    let weak = Arc::downgrade(&server);
    server.hook(move |event| {
        if (event.when, event.action) == (When::After, Action::Read) {
            weak.upgrade()?.collect(event.path);
        }
        None
    });
    assert_eq!(host.until_ended(host.create().await?).await?.status, Status::OutcomeUnknown);
    Ok(())
}
