//! Several hosts on one database: limits, fairness and brokers.

use waybill_tests::api_host::backlog;
use waybill_tests::installation::CSV;
use waybill_tests::nats::NatsServer;
use waybill_tests::services::free_port;
use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::sftp_server::{Action, Fault, Gate, When};
use waybill_tests::{ApiHost, SftpPartner, repository};

/// Sends eight jobs from two hosts to a server that allows one session. Returns how many logins the server refused.
async fn one_session(rules: &str) -> anyhow::Result<usize> {
    let (acme, port, root) = (SftpPartner::new(&[KEEPS]).await?, free_port()?, repository().display().to_string());
    acme.ok("mkdir theirs; echo right >single; ssh-keygen -q -t ed25519 -N '' -f host_key; /bin/chmod 600 single");
    let server = acme.start(&format!(
        "exec {root}/target/servers/python/bin/python {root}/tests/tools/one_session.py {port} host_key theirs"
    ))?;
    acme.add(
        "single",
        &format!("--to sftp://us@127.0.0.1:{port} --host-key \"$(cat host_key.pub)\" --password-file single"),
        &[KEEPS],
    );
    acme.rule("single", rules);
    acme.edit("waybill.toml", "worker = {", "worker = { concurrency = 3, max_attempts = 1, session_idle_seconds = 5,");
    server.logs("ready").await?;
    backlog(&acme, "single", 8).await?;
    let _hosts = tokio::try_join!(acme.serve(&["single"]), acme.serve(&["single"]))?;
    acme.completes(8).await?;
    acme.ok("waybill partner check single");
    assert_eq!(acme.ok("cat theirs/*").stdout, CSV.repeat(8));
    Ok(server.log().matches("refused").count())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_limit_of_one_session_holds_across_hosts() -> anyhow::Result<()> {
    assert_eq!(one_session("endpoint_sessions = 1").await?, 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_server_that_allows_one_session_gets_all_its_jobs_without_a_rule() -> anyhow::Result<()> {
    assert!((1..=8).contains(&one_session("").await?));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn swp_02_jobs_that_wait_for_a_rate_limit_are_not_swept_and_a_job_without_a_wakeup_raises_an_alert()
-> anyhow::Result<()> {
    let (acme, nats) = (SftpPartner::new(&[KEEPS]).await?, NatsServer::start().await?);
    acme.rule("acme", "rate = { jobs = 3, seconds = 3600 }");
    acme.use_nats(&nats);
    backlog(&acme, "acme", 12).await?;
    let hosts = tokio::try_join!(acme.serve(&["acme"]), acme.serve(&["acme"]))?;
    acme.completes(3).await?;
    acme.until("psql $DB -Atc \"SELECT count(*) FROM export_jobs WHERE woken_at > now()\"", "9").await?;
    drop((hosts, nats));
    assert_eq!(acme.server.names_in("/").len(), 3);

    acme.edit("waybill.toml", "sweeper = {", "sweeper = { threshold_seconds = 1,");
    let api_host = ApiHost::of(acme, "").await?;
    api_host.create("lost");
    api_host.until("waybill doctor", "PROBLEM swept_often").await?.says(4, &["PROBLEM broker"]);
    assert!(
        api_host
            .admin
            .get("/metrics")
            .text
            .lines()
            .any(|line| line.starts_with("waybill_jobs_swept_often") && line.ends_with(" 1"))
    );
    assert_eq!(api_host.count("export_jobs WHERE sweep_count > 0"), 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_slow_destination_leaves_room_for_another_of_its_bundle_and_its_backlog_is_not_swept() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    waybill_tests::cap_resources()?;
    acme.ok("mkdir out");
    acme.add("quick", "--to out", &[KEEPS]);
    acme.set_query("SELECT 1 AS id FROM pg_sleep(200)");
    acme.ok("cat partners/quick/destinations.toml >>partners/acme/destinations.toml; rm -r partners/quick");
    acme.edit("waybill.toml", "sweeper = {", "sweeper = { threshold_seconds = 5,");
    let api_host = ApiHost::of(acme, "").await?;
    api_host.ok(&api_host.admin.creating("acme", 12));
    api_host
        .until("psql $DB -Atc \"SELECT count(*) FROM export_jobs WHERE woken_at > created_at + '4 s'\"", "6")
        .await?;
    api_host.ok("waybill job create --destination quick --wait");
    assert_eq!(
        (api_host.count("export_jobs WHERE status = 'Running'"), api_host.count("export_jobs WHERE sweep_count > 0")),
        (6, 0)
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_host_without_the_bundle_leaves_recovery_to_one_that_has_it() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.short_leases();
    acme.no_later_checks();
    let stranger = acme.start("mkdir none; WAYBILL_PARTNERS=none exec waybill serve --roles upkeep")?;
    let knowing = acme.start(
        "sed '/^recovery/s/1/12/' waybill.toml >slow.toml; exec waybill serve --roles upkeep --config slow.toml",
    )?;
    let host = acme.host().await?;
    knowing.logs("the bundle is served").await?;
    let (linked, job) = (acme.server.hold(When::After, Action::Link), acme.create("a"));
    linked.reached().await?;
    drop(host);
    acme.becomes(&job, "Completed").await?;
    assert!(!stranger.log().contains("taken over") && acme.publishes("a") == 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn brk_02_no_job_is_stranded_by_a_broker_that_is_down_or_loses_its_stream_under_load() -> anyhow::Result<()> {
    let (acme, mut nats) = (SftpPartner::new(&[KEEPS]).await?, NatsServer::start().await?);
    acme.use_nats(&nats);
    nats.kill().await?;
    let api_host = ApiHost::of(acme, "").await?;
    api_host.host.logs("the broker, NATS at 127.0.0.1:").await?;
    api_host.admin.get("/readyz").is(200, &[]);
    let gate = Gate::default();
    api_host.server.always(When::Before, Action::Write, Fault::Wait(gate.clone()));
    api_host.ok(&api_host.admin.creating("acme", 30));
    nats.restart().await?;
    gate.reached().await?;
    api_host.until("psql $DB -Atc 'SELECT count(*) = count(published_at) FROM outbox'", "t").await?;
    nats.delete_stream().await?;
    gate.open();
    api_host.completes(30).await?;
    assert!((1..=30).all(|key| api_host.publishes(&format!("acme{key}")) == 1));
    assert!(api_host.ok("waybill outbox list").stdout == "none\n" && !api_host.host.log().contains("cret"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_broker_without_jetstream_is_named_by_the_log_the_doctor_and_the_job() -> anyhow::Result<()> {
    let (acme, mut nats) = (SftpPartner::new(&[KEEPS]).await?, NatsServer::start().await?);
    acme.use_nats(&nats);
    nats.restart_without_jetstream().await?;
    let api_host = ApiHost::of(acme, "").await?;
    api_host.host.logs("check that JetStream is on").await?;
    let job = api_host.admin.post("/v1/jobs", &serde_json::json!({ "destination": "acme" })).at("/job");
    api_host.until(&format!("waybill job explain {job} --full"), "waiting for the broker").await?;
    api_host.run("waybill doctor | cat").says(0, &["cannot reach it", "`-js`"]);
    nats.restart().await?;
    api_host.completes(1).await?;
    // Once the broker works, the doctor no longer reports it.
    api_host.until("[[ $(waybill doctor) == *'cannot reach it'* ]] || echo reached", "reached").await?;
    api_host.run("waybill doctor | cat").says(0, &["checks passed"]);
    Ok(())
}
