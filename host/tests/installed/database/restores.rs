//! A database that has lost commits in a restore or a failover sends nothing again until a person decides.

use waybill_tests::sftp_partner::{DECIDED, KEEPS};
use waybill_tests::{Database, Installation, SftpPartner, released_dump};

use super::recoveries::hold_name_check;

const REFUSED: &str = "history_known=false";

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn after_a_dump_is_restored_jobs_wait_until_each_is_settled_or_the_loss_is_accepted() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.host().await?.stop();
    let [taken, kept, missed] = ["taken", "kept", "missed"].map(|key| acme.create(key));
    acme.ok("pg_dump --clean $DB >dump.sql");
    let host = acme.host().await?;
    for job in [&taken, &kept, &missed] {
        acme.becomes(job, "Completed").await?;
    }
    host.logs("key=\"taken\"").await?;
    host.stop();
    assert!(acme.server.collect("/taken.csv"));
    // The host's data directory is lost too. It held the witness, the host's own note of its last publish, so the restore
    // must be detected without that.
    acme.ok("rm -r data; psql -q -v ON_ERROR_STOP=1 $DB -f dump.sql");

    acme.run("waybill database show").says(0, &[&taken, &kept, "new jobs wait too"]);
    let host = acme.host().await?;
    host.logs(REFUSED).await?;
    acme.explain(&taken).says(0, &["may have been delivered", "may have reached you"]);
    acme.run(&format!("waybill job cancel {taken} --reason old")).says(4, &["HistoryUnknown"]);
    acme.run(&format!("waybill job look {kept}")).says(0, &["key: kept.csv"]);
    acme.run(&format!("waybill job look {taken}")).says(0, &["No file"]);
    acme.run("waybill job list").says(0, &["Waiting (ALERT)"]);
    let new = acme.create("new");
    acme.run("waybill database accept --all --lost an-hour --dry-run").says(0, &["4 jobs would be sent"]);
    for job in [&taken, &kept] {
        acme.ok(&format!("waybill job settle {job} --outcome delivered {DECIDED}"));
        acme.explain(job).says(0, &["Completed", "rosa recorded"]);
    }
    assert_eq!(acme.publishes("new"), 0);
    acme.run("waybill database accept --all --lost an-hour").says(0, &["2 jobs will be sent", &new]);
    acme.ok("waybill partner resume acme");
    acme.becomes(&new, "Completed").await?;
    acme.becomes(&missed, "Failed/FinalNameOccupied").await?;
    acme.ok(&format!("waybill job settle {missed} --outcome delivered --anyway {DECIDED}"));
    acme.becomes(&missed, "Completed").await?;
    assert_eq!(["taken", "kept", "missed", "new"].map(|key| acme.publishes(key)), [1; 4]);
    Ok(())
}

/// The backup is restored while a host is running, and then a job that was lost in the restore is created again.
async fn a_forgotten_key_waits(promoted: bool) -> anyhow::Result<()> {
    let (acme, postgres) = SftpPartner::with_postgres(&[KEEPS]).await?;
    let host = acme.host().await?;
    let backup = postgres.copy().await?;
    acme.delivered("a").await?;
    assert!(acme.server.collect("/a.csv"));
    let _postgres = postgres.restore(backup, promoted).await?;
    // `database show` does not check the witness, the host's own note of its last publish. The host does that when it reconnects.
    acme.until("waybill database show", "new jobs wait too").await?;
    let again = acme.create("a");
    host.logs(REFUSED).await?;
    acme.explain(&again).says(0, &["may have been delivered"]);
    assert_eq!(acme.publishes("a"), 1);

    acme.ok(&format!(
        "waybill job settle {again} --outcome delivered {DECIDED}; waybill database accept --all --lost a"
    ));
    acme.delivered("b").await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_base_backup_started_without_promotion_is_detected_by_the_hosts_witness() -> anyhow::Result<()> {
    a_forgotten_key_waits(false).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn after_a_failover_new_jobs_wait_too() -> anyhow::Result<()> {
    a_forgotten_key_waits(true).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn declaring_a_restore_stops_a_running_upload_at_the_publish_fence() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    let host = acme.host().await?;
    let upload = acme.hold_close(".part");
    let job = acme.create("a");
    upload.reached().await?;
    acme.run("waybill database restored --reason snapshot").says(0, &[&job]);
    upload.open();
    host.logs("attempt ended").await?;
    acme.explain(&job).says(0, &["waybill database recover"]);
    assert_eq!(acme.publishes("a"), 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn ops_02_after_a_restore_a_running_or_failed_job_is_not_reported_as_certainly_undelivered() -> anyhow::Result<()>
{
    let acme = SftpPartner::new(&[KEEPS]).await?;
    let host = acme.host().await?;
    let failed = acme.unsent("failed").await?;
    let look = hold_name_check(&acme, "running.csv");
    let running = acme.create("running");
    look.reached().await?;
    acme.ok("pg_dump --clean $DB >dump.sql");
    look.open();
    acme.becomes(&running, "Completed").await?;
    acme.becomes(&acme.retry(&failed, ""), "Completed").await?;
    host.stop();
    acme.ok("psql -q -v ON_ERROR_STOP=1 $DB -f dump.sql");

    assert_eq!(acme.count("export_jobs WHERE status = 'Running'"), 1);
    acme.run(&format!("waybill job cancel {running} --reason old")).says(4, &["HistoryUnknown"]);
    acme.explain(&failed).says(0, &["may have reached you"]);
    acme.ok("waybill database accept --all --lost nothing");
    acme.explain(&failed).says(0, &["failed.csv was not delivered"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn ops_05_commits_are_durable_whatever_the_default_and_fsync_off_is_an_error() -> anyhow::Result<()> {
    let (acme, _postgres) = SftpPartner::with_postgres(&[]).await?;
    let host = acme.host().await?;
    assert!(host.log().lines().any(|line| line.contains("ERROR") && line.contains("fsync = off")), "{}", host.log());
    host.stop();
    // Only a durable commit waits for a standby.
    acme.ok("psql $DB -c 'ALTER DATABASE acme SET synchronous_commit = off' -c 'ALTER SYSTEM SET synchronous_standby_names = absent' -c 'SELECT pg_reload_conf()' -c CHECKPOINT");
    let _creating = acme.start("exec waybill job create --destination acme")?;
    acme.until("psql $DB -c 'SELECT wait_event FROM pg_stat_activity'", "SyncRep").await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_missing_older_or_newer_schema_is_reported_at_once() -> anyhow::Result<()> {
    let database = Database::empty("UTF8").await?;
    let installation = Installation::on(&database)?;
    let refused = |words: &[&str]| {
        for command in ["waybill tenant list", "waybill serve"] {
            installation.run(command).says(1, words);
        }
    };
    refused(&["no Waybill schema", "waybill migrate"]);
    installation.ok(&format!("{} | psql -q $DB", released_dump("0.1.0")));
    refused(&["schema 0021", "waybill migrate"]);
    // This is the row that the `migrate` of a later release would add.
    installation.ok(r#"waybill migrate --admin-url $DB; psql $DB -c "INSERT INTO _sqlx_migrations VALUES (9999, 'later', now(), true, '', 0)""#);
    refused(&["schema 9999", "too new"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn migrate_explains_a_server_that_hides_its_log_position() -> anyhow::Result<()> {
    let database = Database::empty("UTF8").await?;
    let installation = Installation::on(&database)?;
    installation.ok("psql $DB -c 'REVOKE EXECUTE ON FUNCTION pg_current_wal_lsn FROM PUBLIC'");
    installation.run("waybill migrate --admin-url $DB").says(1, &["pg_control_system"]);
    Ok(())
}
