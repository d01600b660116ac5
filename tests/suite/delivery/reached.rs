//! Partners that cannot be reached, or that refuse us: found before cutoff 2, and no failure of the job.

use std::time::Duration;

use anyhow::Context as _;
use uuid::Uuid;
use waybill_rules::ids::{DestinationId, TenantId};
use waybill_rules::job::status::{EventKind, FailureReason, Status};
use waybill_store::{self as store, Cancellation};
use waybill_tests::in_process_host::{DESTINATION, TENANT};
use waybill_tests::sftp_server::{Action, Behaviour, Fault, When};
use waybill_tests::{InProcessHost, Plan, Reach, SftpServer, Sshd, wait};

use super::{HeldBuilds, LONG, kinds};

#[tokio::test]
async fn del_08_an_unknown_host_key_needs_attention_and_spends_one_attempt() -> anyhow::Result<()> {
    let server = Sshd::start().await?;
    let other = Sshd::start().await?;
    let reach = Reach { host_key: other.host_key()?, ..Reach::openssh(&server)? };
    let host = InProcessHost::before(&reach, Plan::default()).await?;
    let (_worker, _dispatcher) = (host.worker().await?, host.dispatcher().await?);
    let id = host.create().await?;
    let why = host.until_requeued(id).await?;
    assert!(why.contains("host_keys") && why.contains("SHA256:"), "the fix is not named: {why}");
    assert_one_attempt_then_deferred(&host, id).await
}

#[tokio::test]
async fn del_08_a_wrong_password_needs_attention_and_no_secret_is_revealed() -> anyhow::Result<()> {
    use std::os::unix::fs::PermissionsExt;
    let server = waybill_tests::SftpServer::start(waybill_tests::sftp_server::Behaviour::default()).await?;
    let directory = tempfile::tempdir()?;
    let reach = Reach::in_process(&server, directory.path())?;
    let file = directory.path().join("password");
    std::fs::write(&file, "canary-5c1e")?;
    std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o600))?;
    let host = InProcessHost::before(&reach, Plan::default()).await?;
    let (_worker, _dispatcher) = (host.worker().await?, host.dispatcher().await?);
    let id = host.create().await?;
    let why = host.until_requeued(id).await?;
    assert!(why.contains("rejects the login") && why.contains("password"), "{why}");
    assert!(!why.contains("canary-5c1e"), "a secret was told: {why}");
    assert_one_attempt_then_deferred(&host, id).await
}

#[tokio::test]
async fn del_08_a_fixed_destination_is_resumed_by_a_named_person_and_its_job_is_delivered() -> anyhow::Result<()> {
    let server = waybill_tests::SftpServer::start(waybill_tests::sftp_server::Behaviour::default()).await?;
    let directory = tempfile::tempdir()?;
    let reach = Reach::in_process(&server, directory.path())?;
    let file = directory.path().join("password");
    let right = std::fs::read(&file)?;
    std::fs::write(&file, "wrong")?;
    let host = InProcessHost::before(&reach, Plan::default()).await?;
    let (_worker, _dispatcher) = (host.worker().await?, host.dispatcher().await?);
    let id = host.create().await?;
    assert_one_attempt_then_deferred(&host, id).await?;
    std::fs::write(&file, right)?;
    assert_eq!(
        store::resume_destination(&host.api, TenantId(Uuid::new_v4()), DestinationId(DESTINATION), "ada").await?,
        None
    );
    let found = store::resume_destination(&host.api, TenantId(TENANT), DestinationId(DESTINATION), "ada").await?;
    assert!(found.is_some_and(|found| found.attention_why.is_some_and(|why| why.contains("rejects the login"))));
    let recorded: (String, String) = sqlx::query_as(
        "SELECT actor, detail ->> 'attention_why' FROM audit WHERE action = 'resume_destination' AND target = $1",
    )
    .bind(DESTINATION.to_string())
    .fetch_one(&host.admin)
    .await?;
    assert!(recorded.0 == "ada" && recorded.1.contains("rejects the login"), "{recorded:?}");
    assert_eq!(store::wake_waiting(&host.api, TenantId(TENANT), DestinationId(DESTINATION)).await?, Some(1));
    let job = host.until(id, Status::Completed).await?;
    assert_eq!(job.attempt_count, 2);
    let states = store::destinations_of(&host.api, TENANT).await?;
    assert!(states.len() == 1 && states.iter().all(|state| state.attention.is_none()), "{states:?}");
    Ok(())
}

async fn assert_one_attempt_then_deferred(host: &InProcessHost, id: uuid::Uuid) -> anyhow::Result<()> {
    waits_for_a_person(host, id, 1).await.map(drop)
}

/// Asserts that the destination waits for a person: policy defers the job, and no further attempt is used. Returns what has
/// to be fixed.
pub(super) async fn waits_for_a_person(host: &InProcessHost, id: uuid::Uuid, attempts: i32) -> anyhow::Result<String> {
    wait::until("the attempt", async || Ok((host.job(id).await?.attempt_count == attempts).then_some(()))).await?;
    host.until(id, Status::Queued).await?;
    let deferred = wait::until("the wake-up to be deferred by policy", async || {
        let row: Option<(i32, bool)> = sqlx::query_as(
            "SELECT deliveries, ready_at > clock_timestamp() + interval '1 minute' FROM wakeups WHERE job_id = $1",
        )
        .bind(id)
        .fetch_optional(&host.admin)
        .await?;
        Ok(row.filter(|(_, later)| *later))
    })
    .await?;
    assert!(deferred.0 >= 1);
    let job = host.job(id).await?;
    assert_eq!((job.status, job.attempt_count), (Status::Queued, attempts));
    host.until_attention().await
}

#[tokio::test]
async fn del_08_an_unreachable_partner_pauses_and_the_job_is_delivered_when_it_is_back() -> anyhow::Result<()> {
    let mut server = Sshd::start().await?;
    let host = InProcessHost::openssh(&server, Plan::default()).await?;
    server.stop().await?;
    let (_worker, _dispatcher) = (host.worker().await?, host.dispatcher().await?);
    let id = host.create().await?;
    let why = host.until_requeued(id).await?;
    assert!(why.contains("127.0.0.1") && why.contains("cannot be reached"), "{why}");
    let state =
        store::destination_state(&host.api, DESTINATION).await?.ok_or_else(|| anyhow::anyhow!("no destination"))?;
    assert!(state.pause.is_some() && state.attention.is_none(), "{state:?}");
    // However long it lasts, no further attempt is spent.
    host.until_unreached(7).await?;
    assert_eq!(kinds(&host.events(id).await?), [EventKind::Claimed, EventKind::ReleasedByWorker]);
    server.start_again().await?;
    let job = host.until_woken(id).await?;
    assert_eq!((job.status, job.attempt_count), (Status::Completed, 2));
    // The pause ends right after the job's own last write.
    wait::until("the pause to end", async || {
        let state = store::destination_state(&host.api, DESTINATION).await?;
        Ok(state.is_some_and(|state| state.pause.is_none()).then_some(()))
    })
    .await?;
    Ok(())
}

/// The host itself answers a plugin's first check of a free name, so only the second reaches the server.
fn plugin_that_looks_twice() -> Plan {
    let destination =
        "settings = { name = 'contacts-{key}.csv', query = 'rows', behaviour = 'look-twice' }\n".to_owned();
    Plan { plugin: "misbehaving-destination", destination, ..Plan::default() }
}

#[tokio::test]
async fn lse_08_a_connection_cut_during_any_check_before_cutoff_two_requeues_the_job() -> anyhow::Result<()> {
    // The first check of the final name is the host's, and the second is the plugin's.
    for nth in [1, 2] {
        let server = SftpServer::start(Behaviour::default()).await?;
        let host = InProcessHost::simulated(&server, plugin_that_looks_twice()).await?;
        let mut looks = 0;
        server.hook(move |event| {
            let look = event.action == Action::Stat && event.when == When::Before && event.path.contains("contacts-");
            looks += usize::from(look);
            (look && looks == nth).then_some(Fault::Cut)
        });
        let (_worker, _dispatcher) = (host.worker().await?, host.dispatcher().await?);
        let id = host.create().await?;
        host.until_requeued(id).await.with_context(|| format!("look {nth}"))?;
        let job = host.job(id).await?;
        assert_eq!((job.status, job.failure_reason, job.delivery_authorized_at), (Status::Queued, None, None), "{nth}");
    }
    Ok(())
}

/// The plugin passes on what it was told, or does not return in its time.
#[tokio::test]
async fn lse_08_a_server_that_fails_the_plugins_request_before_cutoff_two_does_not_fail_the_job() -> anyhow::Result<()>
{
    for (fault, delivered) in [(Fault::refuse(4, "busy"), true), (Fault::Hang, false)] {
        let server = SftpServer::start(Behaviour::default()).await?;
        let mut plan = plugin_that_looks_twice();
        plan.manifest.push_str("[limits]\ncall_seconds = 2\n");
        let host = InProcessHost::simulated(&server, plan).await?;
        let (mut looks, breaks) = (0, fault.clone());
        server.hook(move |event| {
            let look = event.action == Action::Stat && event.when == When::Before && event.path.contains("contacts-");
            looks += usize::from(look);
            // The second is the plugin's.
            (look && looks == 2).then(|| breaks.clone())
        });
        let (_worker, _dispatcher) = (host.worker().await?, host.dispatcher().await?);
        let id = host.create().await?;
        if delivered {
            let job = host.until_ended(id).await?;
            assert_eq!((job.status, job.attempt_count), (Status::Completed, 1), "{fault:?}");
        } else {
            let why = host.until_requeued(id).await.with_context(|| format!("{fault:?}"))?;
            assert!(why.contains("call_seconds"), "{why}");
            assert_eq!(host.job(id).await?.failure_reason, None);
        }
    }
    Ok(())
}

#[tokio::test]
async fn lse_08_releasing_a_job_at_the_attempt_limit_ends_it() -> anyhow::Result<()> {
    let mut server = Sshd::start().await?;
    let host = InProcessHost::openssh(&server, Plan { max_attempts: 1, ..Plan::default() }).await?;
    server.stop().await?;
    let (_worker, _dispatcher) = (host.worker().await?, host.dispatcher().await?);
    let id = host.create().await?;
    let job = host.until_ended(id).await?;
    assert_eq!((job.status, job.failure_reason), (Status::Failed, Some(FailureReason::AttemptsExhausted)));
    assert_eq!(kinds(&host.events(id).await?), [EventKind::Claimed, EventKind::AttemptsExhausted]);
    Ok(())
}

#[tokio::test]
async fn lse_08_a_stop_request_found_by_a_release_ends_stopped() -> anyhow::Result<()> {
    let mut server = Sshd::start().await?;
    let plan = Plan { watch_stop_every: LONG, first_backoff: Duration::from_secs(3600), ..Plan::default() };
    let host = InProcessHost::openssh(&server, plan).await?;
    server.stop().await?;
    let (_worker, _dispatcher) = (host.worker().await?, host.dispatcher().await?);
    let held = HeldBuilds::hold(&host).await?;
    let id = host.create().await?;
    held.reached_by(1).await?;
    assert!(matches!(host.cancel(id).await?, Cancellation::Recorded(_)));
    held.let_go().await?;
    host.until(id, Status::Stopped).await?;
    assert_eq!(kinds(&host.events(id).await?), [EventKind::Claimed, EventKind::Stopped]);
    Ok(())
}
