//! If Waybill sends no notification, all is well: each failure is reported to somebody, and no all-clear is false.

use waybill_tests::api_host::{documents, receiver};
use waybill_tests::installation::ROWS;
use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::{ApiHost, SftpPartner, wait};

use super::messages::{mail_server, with_broken_export};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn one_cause_at_three_tenants_is_one_mail_although_one_mailbox_is_gone() -> anyhow::Result<()> {
    let acme = with_broken_export().await?;
    for tenant in ["birch", "cedar"] {
        acme.ok(&format!(
            "mkdir {tenant}; waybill partner add to-{tenant} --tenant {tenant} --to {tenant} --from-env DB --all-rows --no-check \
             --sql 'SELECT name, 100 / quantity AS price FROM orders'"
        ));
    }
    // All three jobs fail before a watcher runs.

    let (server, channel) = mail_server(&acme).await?;
    acme.edit("waybill.toml", "watcher = { every_seconds = 1,", "watcher = { every_seconds = 3600,");
    let worker = acme.serve(&["acme", "to-birch", "to-cedar"]).await?;
    for (tenant, destination) in [("main", "acme"), ("birch", "to-birch"), ("cedar", "to-cedar")] {
        acme.run(&format!("waybill job create --tenant {tenant} --destination {destination} --key day --wait"))
            .says(4, &["zero"]);
    }
    worker.stop();
    let config = acme.read("waybill.toml")?.replace("3600", "1")
        + &channel.replace("'ops@example.com'", "'gone@example.com', 'ops@example.com', 'grey@example.com'");
    std::fs::write(acme.path("waybill.toml"), config)?;
    let host = acme.serve(&["acme"]).await?;

    server.logs("Some recipients").await?;
    acme.run("waybill doctor")
        .says(4, &["to-birch of birch: day", "refused_recipients", "gone@example.com", "channel ops"]);
    for test in ["waybill notify test", "unset WAYBILL_CONFIG; waybill notify test ops"] {
        acme.run(test).says(4, &["gone@example.com", "the others"]);
    }
    acme.ok("for tenant in main birch cedar; do waybill job give-up day --tenant $tenant --reason tests; done");
    server.logs("Closed: 3 files for 3 partners").await?;
    let (mails, late): (Vec<_>, Vec<_>) = (documents(&server).into_iter())
        .filter(|mail| mail["text"].to_string().contains("by zero"))
        .partition(|mail| mail["to"][0] == "ops@example.com");
    assert!(late[0]["subject"].to_string().contains("were not delivered"), "{late:?}");
    assert_eq!(mails.len(), 2, "{mails:?}");
    assert!(mails[0]["text"].to_string().contains("day for to-cedar (tenant cedar)"), "{mails:?}");
    assert_eq!(
        [&mails[0]["to"][0], &mails[0]["greeting"], &mails[0]["mime"]],
        ["ops@example.com", "example.com", "1.0"]
    );
    // Each tenant's own event names nothing of another.
    assert_eq!(acme.count("events JOIN destinations USING (tenant_id) WHERE type = 'incident.opened' AND detail #>> '{incident,count}' = '1'"), 3);

    host.stop();
    acme.edit("waybill.toml", "'gone@example.com', ", "");
    let _host = acme.serve(&["acme"]).await?;
    acme.run("waybill doctor").omits(&["gone@"]);
    acme.ok("export WAYBILL_TENANT=birch; waybill token create shop --role creator; waybill token create all --role reader --all-tenants");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_expired_token_gives_no_all_clear_until_its_successor_is_in_use() -> anyhow::Result<()> {
    let acme = SftpPartner::with_clock(&[KEEPS]).await?;
    acme.frequent_checks();
    let (server, channel) = mail_server(&acme).await?;
    let acme = ApiHost::of(acme, &channel).await?;
    let shop = acme.client("shop --role creator --expires-in 1h");
    shop.get("/v1/me").is(200, &[]);
    server.logs(") expires at 20").await?;
    // Its own tenant is told too, and no other.
    for own in [&shop, &acme.client("desk --role reader")] {
        own.get("/v1/attention").is(200, &["the token shop (", "Ask an administrator"]);
    }
    acme.ok(&format!("mkdir birch; waybill partner add birch --to birch --tenant birch {ROWS} --no-check"));
    acme.until("waybill tenant list", "birch").await?;
    assert_eq!(
        acme.client("other --role reader --tenant birch").get("/v1/attention").json["findings"],
        serde_json::json!([])
    );

    acme.database.pass("2 hours").await?;
    shop.get("/v1/me").is(401, &[]);
    server.logs(") expired at 20").await?;
    let successor = acme.client("shop --role creator --tenant main");
    acme.run("waybill doctor").says(4, &["token shop"]);
    assert!(!server.log().contains("Cleared: A token"));
    successor.get("/v1/me").is(200, &[]);
    server.logs("Cleared: A token").await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_host_reports_an_unusable_database_directly_and_stops_its_heartbeat_if_it_cannot_work_or_notify()
-> anyhow::Result<()> {
    let (acme, postgres) = SftpPartner::with_postgres(&[KEEPS]).await?;
    acme.frequent_checks();
    let (receiver, url) = receiver(&acme).await?;
    acme.ok(&format!("echo {url}/slack >slack"));
    acme.edit("waybill.toml", "watcher = {", &format!("watcher = {{ heartbeat_url = '{url}/alive',"));
    let acme = ApiHost::of(acme, "[[notify]]\nname = 'chat'\nkind = 'slack'\nsecret_file = 'slack'").await?;
    let heard = |text: &str| receiver.log().lines().filter(|line| line.contains(text)).count();
    let hears =
        async |text: &str, times: usize| wait::until(text, async || Ok((heard(text) >= times).then_some(()))).await;
    hears("/alive", 1).await?;

    acme.ok("psql $DB -c 'ALTER SYSTEM SET default_transaction_read_only = on' -c 'SELECT pg_reload_conf()'");
    hears("The database is read-only", 1).await?;
    let beats = heard("/alive");
    acme.admin.get("/readyz").is(503, &["read-only"]);
    acme.run("waybill doctor").says(4, &["the database is read-only"]).omits(&["`waybill serve`"]);
    tokio::time::sleep(std::time::Duration::from_secs(4)).await;
    assert_eq!(heard("/alive"), beats);
    acme.ok("psql $DB -c 'ALTER SYSTEM RESET default_transaction_read_only' -c 'SELECT pg_reload_conf()'");
    hears("can use its database again", 1).await?;

    let disconnect = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'waybill_dispatcher'";
    acme.ok(&format!("psql $DB -c 'ALTER ROLE waybill_dispatcher NOLOGIN' -c \"{disconnect}\""));
    hears("login waybill_dispatcher", 1).await?;
    acme.ok("psql $DB -c 'ALTER ROLE waybill_dispatcher LOGIN'");
    hears("can use its database again", 2).await?;

    let _postgres = postgres.restart(async |_: &std::path::Path| hears("cannot use its database", 3).await).await?;
    hears("/alive", heard("/alive") + 1).await?;

    acme.run("echo >down; unset WAYBILL_CONFIG; waybill notify test chat").says(4, &["NotSent"]);
    let ApiHost { host, acme, .. } = acme;
    host.logs("every channel").await?;

    host.stop();
    let upkeep = acme.start("exec waybill serve --roles upkeep")?;
    upkeep.logs("no host with the role worker is able").await?;
    acme.ok("waybill database restored --reason backup");
    upkeep.logs("why=\"all jobs are paused").await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_full_database_disk_and_a_gap_in_the_journal_are_reported_until_they_are_resolved() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.frequent_checks();
    let (server, channel) = mail_server(&acme).await?;
    let acme = ApiHost::of(acme, &channel).await?;
    acme.delivered("before").await?;

    // The journal's files are replaced by a device that is always full.
    acme.ok("for file in data/journal-*/*.jsonl; do rm $file; cp -s /dev/full $file; done");
    acme.delivered("unrecorded").await?;
    acme.delivered("after").await?;

    acme.ok(
        r#"psql $DB -c "CREATE FUNCTION no_room() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE disk_full; END'" \
        -c 'CREATE TRIGGER no_room BEFORE UPDATE ON findings EXECUTE FUNCTION no_room()'"#,
    );
    server.logs("disk is full. Enlarge the disk").await?;
    acme.until("waybill doctor | cat", "PROBLEM database_disk").await?;
    acme.run("waybill status").says(4, &["disk is full"]);
    acme.ok("psql $DB -c 'DROP FUNCTION no_room CASCADE'");

    server.logs("covers only backups taken after").await?;
    acme.run("waybill status").says(4, &["has a gap"]);
    acme.ok("waybill doctor snooze journal_gap --for 35d --reason 'backed up'");
    server.logs("can use its database again").await?;
    acme.run("waybill doctor").omits(&["PROBLEM journal_gap", "database_disk"]);
    assert!(!server.log().contains("database disk"), "the outbox must not repeat the direct message");
    Ok(())
}
