//! Three hosts deliver to OpenSSH while one is killed, one is paused past its lease, and the broker is restarted.

use std::time::Duration;

use anyhow::Context as _;
use rustix::process::Signal;
use waybill_tests::nats::NatsServer;
use waybill_tests::{Sshd, wait};

use super::acme::{Acme, KEEPS};
use super::service::backlog;
use super::site::CSV;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn three_hosts_deliver_each_file_once_under_faults() -> anyhow::Result<()> {
    check(200, Some(NatsServer::start().await?)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "make hosts-check"]
async fn two_thousand_jobs_with_postgresql_as_the_broker() -> anyhow::Result<()> {
    check(2000, None).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "make hosts-check"]
async fn two_thousand_jobs_with_jetstream_as_the_broker() -> anyhow::Result<()> {
    check(2000, Some(NatsServer::start().await?)).await
}

async fn check(jobs: usize, mut nats: Option<NatsServer>) -> anyhow::Result<()> {
    let ((acme, mut postgres), server) = (Acme::with_postgres(&[KEEPS]).await?, Sshd::start().await?);
    acme.add("open", &format!("{} --host-key '{}'", super::site::login(&server), server.host_key()?), &[KEEPS]);
    acme.edit("waybill.toml", "lease_seconds = 60", "concurrency = 4, lease_seconds = 6");
    acme.edit("waybill.toml", "dispatcher = {", "dispatcher = { lease_seconds = 10,");
    acme.edit("waybill.toml", "reconciler = {", "reconciler = { lease_seconds = 20,");
    if let Some(nats) = &nats {
        acme.use_nats(nats);
    }
    backlog(&acme, "open", jobs).await?;
    acme.ok("waybill destination standing-order open --times 3 --reason 'hosts will die'");
    let [killed, paused, survivor] =
        ["a", "b", "c"].map(|name| acme.start(&format!("WAYBILL_DATA=data-{name} exec waybill serve")).unwrap());

    acme.completes(jobs / 10).await?;
    paused.logs("claimed").await?;
    killed.logs("claimed").await?;
    paused.signal(Signal::STOP);
    drop(killed);
    survivor.logs("taken over").await?;
    acme.until("psql $DB -Atc 'SELECT count(DISTINCT claimed_by) <= 1 AND bool_and(lease_expires_at > now()) IS NOT false FROM export_jobs WHERE lease_expires_at IS NOT NULL'", "t").await?;
    paused.signal(Signal::CONT);
    println!("{} jobs are queued as the broker restarts", acme.count("export_jobs WHERE status = 'Queued'"));
    match &mut nats {
        Some(nats) => nats.restart().await?,
        None => postgres = postgres.restart(async |_| Ok(())).await?,
    }

    // No standing order covers a job that was cleared to publish, even once it is proven undelivered.
    let mut by_a_person = 0;
    let all = wait::until_within(Duration::from_mins(15), "all jobs", async || {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let proven = acme.ok("psql $DB -Atc \"SELECT id FROM (SELECT DISTINCT ON (delivery_key) * FROM export_jobs ORDER BY delivery_key, created_at DESC) latest \
            WHERE failure_reason = 'NotDelivered' AND publish_intended_at IS NOT NULL\"");
        by_a_person += proven
            .stdout
            .lines()
            .filter(|job| acme.run(&format!("waybill job replace {job} --reason proven")).code == Some(0))
            .count();
        Ok((acme.count("export_jobs WHERE status = 'Completed'") == jobs).then_some(()))
    });
    all.await.with_context(|| acme.run("waybill doctor; waybill job list --status failed --status unknown").said)?;

    let log = server.operations()?;
    let created: Vec<_> = log.iter().filter_map(|done| done.operation.creates()?.rsplit('/').next()).collect();
    for name in (1..=jobs).map(|key| format!("open{key}.csv")) {
        assert_eq!(created.iter().filter(|one| **one == name).count(), 1, "{name}");
        assert_eq!(std::fs::read_to_string(server.files().join(name))?, CSV);
    }
    println!(
        "OpenSSH's log has each of {jobs} final names once: {} takeovers, {} replaced by the standing order, {by_a_person} by a person",
        acme.count("export_attempt_events WHERE kind LIKE '%ByRecovery'"),
        acme.count("export_jobs WHERE standing_order_id IS NOT NULL")
    );
    drop((paused, survivor));
    postgres.stop().await
}
