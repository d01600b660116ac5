//! A backup of each release since the first with a journal is brought up to date from the journal that this release wrote.
//! `tests/released/write-backup.sh` has made them, and says what they contain.

use waybill_tests::{Database, Installation, repository, wait};

async fn recovers(version: &str) -> anyhow::Result<()> {
    let database = Database::empty("UTF8").await?;
    let installation = Installation::on(&database)?;
    installation.ok(&format!(
        r#"backups='{}/tests/released/backups'
        mkdir -m 700 data; mkdir inbox partners
        cp -r "$backups/pay" partners; cp -r "$backups"/{version}/{{journal,witness}}-* data
        /bin/gzip -dc "$backups/{version}/backup.sql.gz" | psql -q -v ON_ERROR_STOP=1 $DB
        psql $DB -c 'CREATE SCHEMA source; CREATE TABLE source.payments AS SELECT generate_series(1, 6) AS id, 10 AS amount'
        waybill migrate --admin-url $DB
        waybill database restored --reason backup"#,
        repository().display()
    ));
    let _host = installation.serve(&["pay"]).await?;
    let plan = wait::until("the host to hand in its journal", async || {
        Ok(Some(installation.run("waybill database recover")).filter(|plan| plan.stdout.contains("third-3.csv")))
    });
    let plan = plan.await?.says(4, &["second-2.csv", "--confirm"]);
    let confirm = plan.stdout.rsplit("this plan: ").next().unwrap();
    // The row that was to be sent again is in the third file, so that decision must not be repeated.
    installation.run(confirm).says(0, &["Restored 2 "]).omits(&["row resend", "mode stays on"]);
    let delivered = installation.ok("waybill job list --status Completed --json").json();
    assert_eq!(delivered.as_array().unwrap().len(), 3);
    installation.run("waybill row find 1").says(0, &["third-3.csv"]);

    // The source of this test has the same rows as that of the release, but is another database.
    installation.run("waybill job create --destination pay --key next --wait").says(4, &["a different database"]);
    installation.ok("waybill partner resume pay --answer yes --reason 'the same rows'");
    wait::until("the next file", async || Ok(installation.path("inbox/next-4.csv").exists().then_some(()))).await?;
    assert_eq!(installation.ok("echo inbox/*.csv").stdout, "inbox/next-4.csv\n");
    assert_eq!(installation.read("inbox/next-4.csv")?, "id,amount\r\n6,10\r\n");
    Ok(())
}

#[tokio::test]
async fn the_journal_of_0_4_0_restores_what_its_backup_lacks() -> anyhow::Result<()> {
    recovers("0.4.0").await
}

#[tokio::test]
async fn the_journal_of_0_5_0_restores_what_its_backup_lacks() -> anyhow::Result<()> {
    recovers("0.5.0").await
}

#[tokio::test]
async fn the_journal_of_0_6_0_restores_what_its_backup_lacks() -> anyhow::Result<()> {
    recovers("0.6.0").await
}

#[tokio::test]
async fn the_journal_of_0_7_0_restores_what_its_backup_lacks() -> anyhow::Result<()> {
    recovers("0.7.0").await
}
