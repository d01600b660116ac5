//! Stop requests against running attempts.

use waybill_rules::job::status::{CancellationOutcome, EventKind, Status};
use waybill_store::Cancellation;
use waybill_tests::in_process_host::PlannedQuery;
use waybill_tests::sftp_server::{Action, Behaviour, When};
use waybill_tests::{Database, InProcessHost, Plan, SftpServer, Sshd, wait};

use super::{HeldBuilds, LONG, kinds};

fn outcome(cancellation: &Cancellation) -> Option<CancellationOutcome> {
    match cancellation {
        Cancellation::Recorded(recorded) => Some(recorded.outcome),
        Cancellation::RequestIdReused | Cancellation::NotFound | Cancellation::HistoryUnknown | Cancellation::Busy => {
            None
        }
    }
}

#[tokio::test]
async fn can_06_the_watcher_makes_a_stop_fast() -> anyhow::Result<()> {
    let server = Sshd::start().await?;
    let host = InProcessHost::openssh(&server, Plan::default()).await?;
    let (_worker, _dispatcher) = (host.worker().await?, host.dispatcher().await?);
    let held = HeldBuilds::hold(&host).await?;
    let id = host.create().await?;
    held.reached_by(1).await?;
    assert_eq!(outcome(&host.cancel(id).await?), Some(CancellationOutcome::StopRequested));
    // The table is still locked: only the watcher can have ended the build.
    host.until(id, Status::Stopped).await?;
    assert_eq!(kinds(&host.events(id).await?), [EventKind::Claimed, EventKind::Stopped]);
    assert_eq!(server.operations()?, [], "the partner's server heard of it");
    held.let_go().await
}

#[tokio::test]
async fn aut_01_can_06_without_the_watcher_cutoff_two_refuses_and_nothing_is_sent() -> anyhow::Result<()> {
    let server = Sshd::start().await?;
    let plan = Plan { watch_stop_every: LONG, ..Plan::default() };
    let host = InProcessHost::openssh(&server, plan).await?;
    let (_worker, _dispatcher) = (host.worker().await?, host.dispatcher().await?);
    // This first job runs the server check, so that the next one writes no scratch files.
    host.until(host.create().await?, Status::Completed).await?;
    let created = || -> anyhow::Result<usize> {
        Ok(server.operations()?.into_iter().filter(|done| done.operation.creates().is_some()).count())
    };
    let before = created()?;
    let held = HeldBuilds::hold(&host).await?;
    let id = host.create().await?;
    held.reached_by(1).await?;
    assert_eq!(outcome(&host.cancel(id).await?), Some(CancellationOutcome::StopRequested));
    assert_eq!(outcome(&host.cancel(id).await?), Some(CancellationOutcome::StopAlreadyRequested));
    held.let_go().await?;
    host.until(id, Status::Stopped).await?;
    assert_eq!(kinds(&host.events(id).await?), [EventKind::Claimed, EventKind::Stopped]);
    assert_eq!(created()?, before, "something was sent to the partner");
    Ok(())
}

#[tokio::test]
async fn can_06_del_05_a_stop_during_the_check_of_a_server_authorizes_nothing_and_leaves_nothing() -> anyhow::Result<()>
{
    let server = SftpServer::start(Behaviour::default()).await?;
    let host = InProcessHost::simulated(&server, Plan::default()).await?;
    let gate = server.hold(When::Before, Action::Write);
    let (_worker, _dispatcher) = (host.worker().await?, host.dispatcher().await?);
    let id = host.create().await?;
    gate.reached().await?;
    assert_eq!(host.job(id).await?.status, Status::Running, "the check comes before cutoff 2");
    assert_eq!(outcome(&host.cancel(id).await?), Some(CancellationOutcome::StopRequested));
    gate.open();
    host.until(id, Status::Stopped).await?;
    assert_eq!(kinds(&host.events(id).await?), [EventKind::Claimed, EventKind::Stopped]);
    assert_eq!(server.names_in("/"), [""; 0], "scratch files are left");
    Ok(())
}

#[tokio::test]
async fn can_07_a_stopped_builds_partial_output_is_gone() -> anyhow::Result<()> {
    let server = Sshd::start().await?;
    let plan = Plan {
        builder: "misbehaving-builder",
        destination: "settings = { name = 'contacts-{key}.csv', behaviour = 'loop' }\n".to_owned(),
        ..Plan::default()
    };
    let host = InProcessHost::openssh(&server, plan).await?;
    let (_worker, _dispatcher) = (host.worker().await?, host.dispatcher().await?);
    let id = host.create().await?;
    host.until(id, Status::Running).await?;
    assert_eq!(outcome(&host.cancel(id).await?), Some(CancellationOutcome::StopRequested));
    host.until(id, Status::Stopped).await?;
    assert_eq!(host.spooled_bytes()?, 0, "the partial file is still there");
    Ok(())
}

#[tokio::test]
async fn can_07_a_stopped_build_frees_its_disk_space() -> anyhow::Result<()> {
    let (server, tenants) = (Sshd::start().await?, Database::fresh().await?);
    let sql = "select id, repeat(chr(120), 4000) as name from generate_series(1, 500) as id where :tenant::uuid is not null \
               union all select 0, pg_sleep(60)::text";
    let plan = Plan { query: Some(PlannedQuery { url: tenants.url(), sql }), ..Plan::default() };
    let host = InProcessHost::openssh(&server, plan).await?;
    let (_worker, _dispatcher) = (host.worker().await?, host.dispatcher().await?);
    let id = host.create().await?;
    wait::until("a partial file", async || Ok((host.spooled_bytes()? > 1 << 20).then_some(()))).await?;
    assert_eq!(outcome(&host.cancel(id).await?), Some(CancellationOutcome::StopRequested));
    host.until(id, Status::Stopped).await?;
    wait::until("its space to be free", async || Ok((host.spooled_bytes()? == 0).then_some(()))).await
}

#[tokio::test]
async fn can_09_a_shutdown_never_records_stopped() -> anyhow::Result<()> {
    let server = Sshd::start().await?;
    let host = InProcessHost::openssh(&server, Plan::default()).await?;
    let (worker, _dispatcher) = (host.worker().await?, host.dispatcher().await?);
    let held = HeldBuilds::hold(&host).await?;
    let id = host.create().await?;
    held.reached_by(1).await?;
    assert!(worker.stop().await?, "the work was handed back, so nothing is under way");
    let job = host.job(id).await?;
    assert_eq!((job.status, job.attempt_count), (Status::Queued, 1));
    assert_eq!(kinds(&host.events(id).await?), [EventKind::Claimed, EventKind::ReleasedByWorker]);
    held.let_go().await?;
    let _worker = host.worker().await?;
    host.until(id, Status::Completed).await?;
    Ok(())
}

#[tokio::test]
async fn can_01_past_cutoff_two_it_is_too_late_and_the_file_arrives() -> anyhow::Result<()> {
    let server = SftpServer::start(Behaviour::default()).await?;
    let host = InProcessHost::simulated(&server, Plan::default()).await?;
    let (_worker, _dispatcher) = (host.worker().await?, host.dispatcher().await?);
    host.until(host.create().await?, Status::Completed).await?;
    let gate = server.hold(When::Before, Action::Write);
    let id = host.create().await?;
    gate.reached().await?;
    assert_eq!(outcome(&host.cancel(id).await?), Some(CancellationOutcome::TooLate));
    gate.open();
    let job = host.until_ended(id).await?;
    assert_eq!(job.status, Status::Completed);
    assert!(job.stop_request.is_none(), "a request that came too late changes nothing on the row");
    assert!(server.read(&InProcessHost::final_name(id)).is_some());
    Ok(())
}
