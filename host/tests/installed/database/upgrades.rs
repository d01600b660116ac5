//! A later release migrates the database while a host of this one runs.

use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::{ApiHost, Database, Installation, SftpPartner};

/// A migration that only adds to the schema, and declares itself compatible with programs of the previous schema.
const ADDS: &str = "
    ALTER TABLE export_jobs ADD COLUMN later text;
    ALTER TABLE destinations ADD COLUMN later integer;
    ALTER TABLE deliveries ADD COLUMN later integer NOT NULL DEFAULT 0;
    CREATE INDEX ix_export_jobs_later ON export_jobs (later) WHERE later IS NOT NULL;
    CREATE TABLE later (id bigint PRIMARY KEY);
    INSERT INTO migration_compatibility SELECT 9001, max(version) FROM _sqlx_migrations;";
/// A migration of the release after that. It is compatible only with programs that know migration 9001.
const ADMITS_ONLY_THE_LAST: &str = "INSERT INTO migration_compatibility VALUES (9002, 9001);";

/// A command that does what the `migrate` of a later release does.
fn migrate(version: u32, statements: &str) -> String {
    format!(
        "psql $DB -c \"SET ROLE waybill_owner; SET lock_timeout = '200ms'; {statements}
         INSERT INTO _sqlx_migrations VALUES ({version}, 'later', now(), true, '', 0); SELECT 'applied ' || {version}\""
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_host_keeps_running_after_a_compatible_migration_and_stops_after_an_incompatible_one() -> anyhow::Result<()> {
    let api_host = ApiHost::of(SftpPartner::new(&[KEEPS]).await?, "").await?;
    api_host.delivered("before").await?;
    let upload = api_host.hold_close(".part");
    let during = api_host.create("during");
    upload.reached().await?;
    api_host.until(&migrate(9001, ADDS), "applied 9001").await?;
    upload.open();
    api_host.becomes(&during, "Completed").await?;
    api_host.delivered("after").await?;
    api_host.admin.get("/readyz").is(200, &["ok"]);
    api_host.admin.get(&format!("/v1/jobs/{during}")).is(200, &["Completed"]);
    assert_eq!(["before", "during", "after"].map(|key| api_host.publishes(key)), [1; 3]);
    // A host of this release can also start again, and its `migrate` does no harm.
    api_host.run("waybill migrate --admin-url $DB").says(0, &["already up to date"]);
    let second = api_host.start("unset WAYBILL_CONFIG; WAYBILL_DATA=second exec waybill serve --roles worker")?;
    second.logs("the bundle is served").await?;
    second.stop();

    api_host.until(&migrate(9002, ADMITS_ONLY_THE_LAST), "applied 9002").await?;
    for command in ["waybill tenant list", "waybill migrate --admin-url $DB"] {
        api_host.run(command).says(1, &["schema 9002", "too new"]);
    }
    let ApiHost { host, acme: _acme, .. } = api_host;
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
