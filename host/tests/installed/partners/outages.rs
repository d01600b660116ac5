//! A fault that is not the job's own does not fail it, and the reconciler stops checking a destination that is halted.

use rustix::process::Signal;
use waybill_tests::sftp_partner::{ANSWERS, DECIDED, KEEPS};
use waybill_tests::sftp_server::{Action, Behaviour, Fault, Gate, When};
use waybill_tests::{Reach, SftpPartner, SftpServer};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_restart_of_the_database_at_the_fence_costs_no_delivery() -> anyhow::Result<()> {
    let (acme, postgres) = SftpPartner::with_postgres(&[KEEPS]).await?;
    let _host = acme.host().await?;
    let upload = acme.hold_close(".part");
    let job = acme.create("a");
    upload.reached().await?;
    let away = async |_: &std::path::Path| {
        upload.open();
        tokio::time::sleep(std::time::Duration::from_secs(3)).await;
        Ok(())
    };
    let _postgres = postgres.restart(away).await?;
    acme.becomes(&job, "Completed").await?;
    assert_eq!(acme.publishes("a"), 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_full_disk_fails_what_was_in_flight_and_pauses_the_rest() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.edit("waybill.toml", "worker = {", "worker = { concurrency = 1,");
    let host = acme.host().await?;
    acme.server.always(When::Before, Action::Write, Fault::refuse(4, "no space left"));
    acme.becomes(&acme.create("a"), "Failed/NotDelivered").await?;
    let rest = [acme.create("b"), acme.create("c")];
    acme.explain(&rest[0]).says(0, &["is unreachable"]);
    host.logs("not accept a scratch file").await?;
    acme.server.clear_hooks();
    acme.ok("waybill partner resume acme --anyway");
    for job in &rest {
        acme.becomes(job, "Completed").await?;
    }
    assert_eq!(["a", "b", "c"].map(|key| acme.publishes(key)), [0, 1, 1]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_graceful_stop_and_a_missing_spool_use_up_no_attempt() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.edit("waybill.toml", "worker = {", "worker = { max_attempts = 1,");
    acme.set_query("SELECT pg_sleep(600)::text");
    let host = acme.host().await?;
    let job = acme.create("a");
    host.logs("claimed").await?;
    acme.ok("waybill partner disable acme --reason slow");
    host.stop();
    acme.becomes(&job, "Queued").await?;

    acme.edit("partners/acme/destinations.toml", "sleep(600)", "sleep(0)");
    let host = acme.host().await?;
    acme.ok("mv data/spool away; waybill partner resume acme --reason fixed");
    host.logs("until its spool can be used").await?;
    acme.ok("mv away data/spool; waybill partner resume acme --anyway");
    acme.becomes(&job, "Completed").await?;
    assert_eq!(acme.publishes("a"), 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_host_with_little_address_space_runs_one_plugin_call_at_a_time_and_one_with_too_little_says_so()
-> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.set_query("SELECT pg_sleep(0.2)::text");
    acme.host().await?.stop();
    let jobs = ["a", "b", "c", "d"].map(|key| (key, acme.create(key)));
    let host = acme.start("ulimit -v $((4 << 20)); exec waybill serve")?;
    host.logs("`ulimit -v` must be 7 GiB or more").await?;
    host.stop();

    let host = acme.start("ulimit -v $((7 << 20)); exec waybill serve")?;
    host.logs("calls_at_once=1").await?;
    for (key, job) in jobs {
        acme.becomes(&job, "Completed").await?;
        assert_eq!(acme.publishes(key), 1);
    }
    assert!(!host.log().contains("refused memory"), "{}", host.log());
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_query_without_privileges_fails_the_check_and_stops_the_destination() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.ok("psql $DB -c 'CREATE MATERIALIZED VIEW orders AS SELECT 1 AS id WITH NO DATA'");
    acme.set_query("SELECT id FROM orders");
    let url = acme.database.address().url("waybill_reader", acme.database.name());
    acme.edit("partners/acme/destinations.toml", "url_env = \"DB\"", &format!("url = '{url}'"));
    acme.edit("waybill.toml", "worker = {", "worker = { max_attempts = 50,");
    let _host = acme.serve(&["acme"]).await?;
    acme.run("waybill partner check acme").says(4, &["permission denied"]);
    let job = acme.create("a");
    acme.tells(&job, "has needed attention").await?;
    acme.ok("psql $DB -c 'GRANT SELECT ON orders TO waybill_reader'; waybill partner resume acme --anyway");
    acme.tells(&job, "SQLSTATE 55000").await?;
    acme.ok("psql $DB -c 'REFRESH MATERIALIZED VIEW orders'");
    acme.becomes(&job, "Completed").await?;
    assert_eq!(acme.publishes("a"), 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_source_that_does_not_respond_is_tried_again() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.ok("psql $DB -c 'CREATE TABLE delay AS SELECT 600 AS seconds'");
    acme.set_query("SELECT pg_sleep(seconds)::text FROM delay");
    acme.edit("partners/acme/partner.toml", "[contract]", "[limits]\nbuild_seconds = 2\n[contract]");
    let _host = acme.host().await?;
    let job = acme.create("a");
    acme.tells(&job, "database had sent nothing").await?;
    acme.ok("psql $DB -c 'UPDATE delay SET seconds = 0'");
    acme.becomes(&job, "Completed").await?;
    assert_eq!(acme.publishes("a"), 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn checks_stop_at_a_refused_login_and_at_a_disabled_destination() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS, ANSWERS]).await?;
    let other = SftpServer::start(Behaviour::default()).await?;
    // While a worker may have a session open, a refusal is taken for a limit of sessions.
    acme.edit("waybill.toml", "worker = {", "worker = { session_idle_seconds = 1,");
    acme.ok("mkdir other");
    acme.add(
        "other",
        &waybill_tests::sftp_partner::login(&Reach::in_process(&other, &acme.path("other"))?),
        &[ANSWERS],
    );
    let _host = acme.serve(&["acme", "other"]).await?;
    let job = acme.delivered("a").await?;
    acme.ok("cp password right; echo changed >password");
    acme.until("waybill partner list --tenant main", "needs attention").await?;
    acme.ok(
        "waybill partner disable acme --reason moving; cp right password; waybill partner resume acme --anyway || true",
    );
    acme.run(&format!("waybill job look {job}")).says(4, &["DestinationHalted"]);
    let requests = acme.server.log().len();
    // The reconciler goes on meanwhile.
    acme.tells(&acme.create_at("other", "b"), "checked again").await?;
    assert_eq!((acme.server.log().len(), acme.publishes("a")), (requests, 1));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn no_check_begins_after_the_host_is_told_to_stop() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS, ANSWERS]).await?;
    acme.no_later_checks();
    let host = acme.host().await?;
    let jobs: Vec<_> = (0..8).map(|key| acme.create(&key.to_string())).collect();
    for job in &jobs {
        acme.becomes(job, "Completed").await?;
    }
    let slow = Gate::default();
    acme.server.always(When::Before, Action::List, Fault::Wait(slow.clone()));
    for job in &jobs {
        acme.ok(&format!("waybill job look {job} --wait 0"));
    }
    slow.reached().await?;
    host.signal(Signal::TERM);
    host.logs("stopping;").await?;
    slow.open();
    host.wait();
    let looked = jobs.iter().filter(|job| acme.explain(job).said.contains("checked again")).count();
    assert!((1..jobs.len()).contains(&looked), "{looked}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_temporary_file_of_a_killed_worker_is_cleared_after_completion() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.short_leases();
    let host = acme.host().await?;
    let linked = acme.server.hold(When::After, Action::Link);
    let job = acme.create("a");
    linked.reached().await?;
    drop(host);
    let _host = acme.host().await?;
    acme.becomes(&job, "Completed").await?;
    acme.tells(&job, "The removal of the temporary file").await?;
    assert_eq!((acme.server.names_in("/").len(), acme.publishes("a")), (1, 1));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_frozen_worker_does_not_blame_the_partner_for_a_temporary_file_that_we_removed() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.short_leases();
    let frozen = acme.host().await?;
    let upload = acme.hold_close(".part");
    let job = acme.create("a");
    upload.reached().await?;
    frozen.signal(Signal::STOP);
    let _other = acme.host().await?;
    acme.tells(&job, "The removal of the temporary file").await?;
    upload.open();
    frozen.signal(Signal::CONT);
    acme.tells(&job, "After sending").await?.says(0, &["never asked the server"]);
    acme.run("waybill partner list --tenant main").says(0, &["ready"]);
    assert_eq!(acme.publishes("a"), 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_later_check_removes_temporary_files_left_by_a_worker_or_a_persons_decision() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    let _host = acme.host().await?;
    let cleared = ".part was acknowledged";
    acme.server.once(When::Before, Action::Remove, Fault::refuse(4, "busy"));
    acme.tells(&acme.delivered("a").await?, cleared).await?;
    acme.server.once(When::Before, Action::Remove, Fault::refuse(4, "busy"));
    acme.tells(&acme.unsent("b").await?, cleared).await?;
    acme.collects("c.csv");
    let job = acme.create("c");
    acme.becomes(&job, "OutcomeUnknown").await?;
    acme.ok(&format!("waybill job settle {job} --outcome delivered {DECIDED}"));
    acme.until(&format!("waybill job look {job}; waybill job explain {job} --full"), cleared).await?;
    assert_eq!((acme.server.names_in("/").len(), ["a", "b", "c"].map(|key| acme.publishes(key))), (1, [1, 0, 1]));
    Ok(())
}
