//! A later release migrates the database while a host of this one runs.

use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::{Database, Installation, SftpPartner};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_host_stops_after_the_migration_of_a_later_release() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    let host = acme.host().await?;
    acme.ok("psql $DB -c \"INSERT INTO _sqlx_migrations VALUES (9001, 'later', now(), true, '', 0)\"");
    acme.run("waybill tenant list").says(1, &["schema 9001", "too new"]);
    host.logs("host is shutting down").await?;
    host.wait();
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_migration_backs_off_and_retries_while_a_table_is_in_use() -> anyhow::Result<()> {
    let database = Database::empty("UTF8").await?;
    let installation = Installation::on(&database)?;
    installation.ok(&format!("{} | psql -q $DB", waybill_tests::released_dump("0.1.0")));
    let pool = database.admin().await?;
    let mut reading = pool.begin().await?;
    sqlx::query("LOCK TABLE export_jobs IN ACCESS SHARE MODE").execute(&mut *reading).await?;
    let migrating = installation.start("WAYBILL_LOG=warn exec waybill migrate --admin-url $DB")?;
    migrating.logs("is in use; trying again").await?;
    reading.rollback().await?;
    migrating.wait();
    installation.ok("waybill tenant list");
    Ok(())
}
