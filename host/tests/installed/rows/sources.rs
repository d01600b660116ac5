//! A source database that lags behind Waybill's own.

use waybill_tests::failover::Server;
use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::switchover::Pair;

use super::{DESTINATIONS, ids, next_file, payments};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn neither_a_period_nor_the_watermark_passes_what_a_standby_has_replayed() -> anyhow::Result<()> {
    let (acme, pair) = (payments(&[KEEPS], "once", "").await?, Box::pin(Pair::of(Server::primary().await?)).await?);
    let (primary, standby) = (pair.url("postgres"), pair.url("postgres").replace("read-write", "standby"));
    let write = |commit: &str, sql: &str| {
        acme.ok(&format!("psql '{primary}' -c 'SET synchronous_commit = {commit}' -c \"{sql}\""))
    };
    write(
        "remote_apply",
        "CREATE SCHEMA source; CREATE TABLE source.payments (id int, amount int, at timestamptz DEFAULT now()); INSERT INTO source.payments VALUES (1), (2)",
    );
    acme.ok(&format!("sed -i 's|^url.* =.*|url_file = \"from\"|' {DESTINATIONS}; echo $DB >partners/acme/from"));
    acme.edit(DESTINATIONS, "ORDER BY id", "WHERE at >= :delivered_until::timestamptz ORDER BY id");
    let host = acme.host().await?;
    acme.delivered("a").await?;
    std::fs::write(acme.path("partners/acme/from"), &standby)?;
    pair.pause_standby().await?;
    write("on", "INSERT INTO source.payments VALUES (3)");
    acme.tells(&acme.create("b"), "different database").await?;
    acme.ok("waybill partner resume acme --answer yes --reason moved");
    acme.becomes("b", "Completed").await?;
    acme.run("waybill partner check acme").says(0, &["current as of"]);
    pair.resume_standby().await?;
    write("remote_apply", "INSERT INTO source.payments VALUES (4)");
    assert_eq!(next_file(&acme, "c").await?, [3, 4]);

    let _host = super::edited(&acme, host, "ORDER BY", "AND at < :period_end::timestamptz ORDER BY").await?;
    pair.pause_standby().await?;
    write("on", "INSERT INTO source.payments VALUES (5)");
    let now = acme.ok("psql $DB -Atc \"SELECT to_json(now()) #>> '{}'\"").stdout;
    acme.ok(&format!("waybill job create --destination acme --key d --scope period_end={}", now.trim()));
    acme.tells("d", "not caught up").await?;
    pair.resume_standby().await?;
    acme.becomes("d", "Completed").await?;
    assert_eq!(ids(&acme, "d"), [5]);
    Ok(())
}
