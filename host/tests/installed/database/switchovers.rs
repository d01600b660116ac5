//! A primary with a standby: a switchover that loses nothing is an ordinary event, and a failover that loses commits is not.

use std::path::Path;

use rustix::process::Signal;
use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::{ApiHost, SftpPartner, wait};

/// What the installation guide says to run once.
const TRUST_THE_STANDBY: &str =
    "waybill database accept --all --standing --fences-intact --lost 'nothing: the standby is synchronous'";
const LISTENERS: &str =
    "psql $DB -Atc \"SELECT count(*) || ' listen' FROM pg_stat_activity WHERE query LIKE 'LISTEN %'\"";
/// Changes the password of the worker's database role, and ends the sessions that used the old one. It also ends the
/// connections that are kept open for tenants' queries.
const ROTATE: &str = "waybill migrate --admin-url $DB --passwords-from-env
    psql $DB -c \"SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity
                  WHERE usename = 'waybill_worker' OR application_name = 'waybill-source'\"";

/// The keys of the jobs that have ended after this cursor.
fn ended_after(api_host: &ApiHost, cursor: &str) -> Vec<String> {
    let reply = api_host.admin.get(&format!("/v1/events?cursor={cursor}")).is(200, &[]);
    let ended = reply.json["items"].as_array().unwrap().iter().filter(|event| event["type"] == "job.ended");
    ended.map(|event| event["data"]["delivery_key"].as_str().unwrap().to_owned()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_host_survives_a_switchover_and_a_password_change_and_enters_recovery_mode_after_lost_commits()
-> anyhow::Result<()> {
    let (acme, pair) = Box::pin(SftpPartner::with_standby(&[KEEPS])).await?;
    acme.ok(TRUST_THE_STANDBY).omits(&["synchronous_standby_names"]);
    // Without `target_session_attrs`, Waybill still takes only the primary. The query asks for a standby.
    let plain = pair.url("acme").replace("?target_session_attrs=read-write", "");
    acme.ok(&format!(
        "echo '{plain}' >url; echo '{plain}?target_session_attrs=prefer-standby' >rows; echo old >worker"
    ));
    acme.edit(
        "partners/acme/destinations.toml",
        "url_env = \"DB\"",
        &format!("url_file = '{}'", acme.path("rows").display()),
    );
    acme.set_query("SELECT pg_is_in_recovery()::text AS standby");
    let files = "export WAYBILL_DATABASE_URL_FILE=url WAYBILL_PASSWORD_WORKER_FILE=worker; unset WAYBILL_DATABASE_URL";
    acme.ok(&format!("{files}; waybill migrate --admin-url $DB --passwords-from-env"));
    pair.require_passwords(&["waybill_worker"]).await?;
    let admin = waybill_tests::api_host::listen(&acme, "waybill.toml", "")?;
    let host = acme.start(&format!("{files}; exec waybill serve"))?;
    host.logs("the bundle is served").await?;
    let api_host = ApiHost { host, admin, acme };
    api_host.delivered("before").await?;
    assert_eq!(api_host.server.read("/before.csv").unwrap(), b"standby\r\ntrue\r\n");
    let cursor = api_host.admin.get("/v1/events").at("/next");

    // One job has uploaded its file, and has its publish fence still to write.
    let upload = api_host.hold_close(".part");
    let during = api_host.create("during");
    upload.reached().await?;
    let pair = Box::pin(pair.switch_over()).await?;
    upload.open();
    api_host.becomes(&during, "Completed").await?;
    api_host.until(LISTENERS, "2 listen").await?;
    api_host.ok(&format!("{files}; echo \"it's new\" >new; WAYBILL_PASSWORD_WORKER_FILE=new {ROTATE}"));
    api_host.until("waybill doctor", "cannot log in to the database as waybill_worker").await?;
    api_host.ok("mv new worker");
    api_host.delivered("after").await?;
    api_host.until("[[ $(waybill doctor) = *'cannot log in'* ]] || echo mended", "mended").await?;
    api_host.until(LISTENERS, "2 listen").await?;
    api_host.run("WAYBILL_PASSWORD_WORKER=old waybill serve --roles worker").says(1, &["password authentication"]);
    assert_eq!(api_host.server.read("/after.csv").unwrap(), b"standby\r\ntrue\r\n");
    assert_eq!(ended_after(&api_host, &cursor), ["during", "after"]);
    // The standby is first in this URL, and may lag. So a query that does not ask for it reads the primary.
    api_host.ok(&format!("echo '{plain}' >rows"));
    api_host.delivered("plain").await?;
    assert_eq!(api_host.server.read("/plain.csv").unwrap(), b"standby\r\nfalse\r\n");
    wait::until("a standby without the host", async || Ok(pair.logins_at_standby().await?.is_empty().then_some(())))
        .await?;
    api_host.run("waybill database show").says(0, &["timeline   2", "paused     no jobs"]);

    // The standby misses a delivery. The host's witness (its own note of its last publish) reveals the loss, even though
    // failovers were accepted in advance.
    pair.cut_off_standby().await?;
    api_host.run(&format!("{TRUST_THE_STANDBY} --dry-run")).says(0, &["synchronous_standby_names"]);
    api_host.run(TRUST_THE_STANDBY).says(0, &["synchronous_standby_names"]);
    api_host.delivered("lost").await?;
    assert!(api_host.server.collect("/lost.csv"));
    let _primary = Box::pin(pair.fail_over()).await?;
    api_host.until("waybill database show", "new jobs wait too").await?;
    let again = api_host.create("lost");
    api_host.host.logs("history_known=false").await?;
    api_host.explain(&again).says(0, &["may have been delivered"]);
    assert_eq!(["before", "during", "after", "lost"].map(|key| api_host.publishes(key)), [1; 4]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_host_does_not_start_until_a_second_server_that_refused_its_login_accepts_it() -> anyhow::Result<()> {
    let (acme, pair) = Box::pin(SftpPartner::with_standby(&[KEEPS])).await?;
    pair.require_passwords(&["waybill_worker"]).await?;
    let start_waiting_host = async |password: &str, seconds: u32| {
        pair.pause_standby().await?;
        let set = format!("export WAYBILL_PASSWORD_WORKER={password}");
        acme.ok(&format!("{set}; waybill migrate --admin-url $DB --passwords-from-env"));
        let host =
            acme.start(&format!("{set} WAYBILL_DATABASE_URL=$DB'&connect_timeout={seconds}'; exec waybill serve"))?;
        host.logs("refuses a login that a primary accepts").await.map(|()| host)
    };

    // The standby lags, and then learns the password.
    let host = start_waiting_host("first", 120).await?;
    pair.resume_standby().await?;
    host.logs("the bundle is served").await?;
    host.stop();

    // The server that refused the login could be the true primary, and becoming unreachable does not prove otherwise.
    let host = start_waiting_host("second", 10).await?;
    let _primary = pair.lose_standby().await?;
    host.logs("password authentication failed").await?;
    assert!(!host.log().contains("the bundle is served"), "{}", host.log());
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn after_a_failover_only_an_event_cursor_that_has_passed_lost_events_becomes_invalid() -> anyhow::Result<()> {
    let (acme, pair) = Box::pin(SftpPartner::with_standby(&[KEEPS])).await?;
    acme.ok(TRUST_THE_STANDBY);
    let api_host = ApiHost::of(acme, "").await?;
    api_host.delivered("first").await?;
    let behind = api_host.admin.get("/v1/events").at("/next");
    pair.cut_off_standby().await?;
    // This job never publishes a file, so no host's witness reveals that it was lost.
    api_host.admin.queued();
    let ahead = api_host.admin.get("/v1/events").at("/next");
    assert_ne!(ahead, behind);

    let _primary = Box::pin(pair.fail_over()).await?;
    api_host.delivered("second").await?;
    let events =
        format!("curl -s -H 'Authorization: Bearer {}' {}/v1/events", api_host.admin.token, api_host.admin.url);
    api_host.until(&events, "caught_up").await?;
    // By now, the event stream has assigned that position to another event.
    api_host.admin.get(&format!("/v1/events?cursor={ahead}")).is(409, &["CursorLost"]);
    assert_eq!(ended_after(&api_host, &behind), ["second"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_former_primary_that_starts_again_is_not_used() -> anyhow::Result<()> {
    let (acme, pair) = Box::pin(SftpPartner::with_standby(&[KEEPS])).await?;
    acme.ok(TRUST_THE_STANDBY);
    // This data directory has no witness.
    let elsewhere = "export WAYBILL_DATA=elsewhere";
    let frozen = acme.start(&format!("{elsewhere}; exec waybill serve"))?;
    frozen.logs("the bundle is served").await?;
    acme.ok("waybill partner check acme");
    frozen.signal(Signal::STOP);
    let job = acme.create("pay");
    let deliver = async || {
        let host = acme.serve(&["acme"]).await?;
        acme.becomes(&job, "Completed").await?;
        host.stop();
        Ok(())
    };
    let (former, promoted) = Box::pin(pair.fail_over_and_reboot(deliver)).await?;
    assert!(acme.server.collect("/pay.csv"));

    // The former primary is first in the URL, and has the job as queued.
    frozen.signal(Signal::CONT);
    frozen.logs("are both primaries").await?;
    acme.run(&format!("{elsewhere}; waybill job cancel pay --reason late")).says(1, &["are both primaries"]);

    // A host that has used the new primary does not go back to the former one, even when no other server is available.
    let succeed = async |_: &Path| {
        acme.delivered("next").await?;
        promoted.stop().await
    };
    let _former = Box::pin(former.restart(succeed)).await?;
    frozen.logs("is a former primary").await?;
    assert_eq!(["pay", "next"].map(|key| acme.publishes(key)), [1; 2]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_person_who_ends_recovery_mode_is_told_of_a_lost_delivery_that_a_hosts_witness_reveals()
-> anyhow::Result<()> {
    let (acme, pair) = Box::pin(SftpPartner::with_standby(&[KEEPS])).await?;
    acme.host().await?.stop();
    let job = acme.create("pay");
    pair.cut_off_standby().await?;
    let host = acme.serve(&["acme"]).await?;
    acme.becomes(&job, "Completed").await?;
    assert!(acme.server.collect("/pay.csv"));
    let _primary = Box::pin(pair.fail_over()).await?;

    host.logs("by this host is missing").await?;
    acme.run(TRUST_THE_STANDBY).says(4, &["DeliveryForgotten", "publish (pay)"]);
    let accept = "waybill database accept --all --lost asked";
    acme.run(&format!("{accept} --dry-run")).says(0, &["publish (pay)", "1 job would be sent"]);
    acme.run("waybill database accept --job pay --lost asked --dry-run").says(0, &["publish (pay)"]);
    acme.ok("waybill job settle pay --outcome delivered --reason asked --evidence ticket");
    acme.run(accept).says(0, &["0 jobs will be sent"]);
    acme.ok(TRUST_THE_STANDBY).omits(&["to publish"]);
    acme.delivered("next").await?;
    assert_eq!(acme.publishes("pay"), 1);
    Ok(())
}
