//! A kept file is removed when its retention period ends, but never while something may still need it.

use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::wait;

use super::resends::{ONE_ROW, add_row, with_table};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_kept_file_outlasts_its_retention_period_while_it_is_needed_and_a_purge_waits_for_it() -> anyhow::Result<()> {
    let acme = with_table(&[KEEPS], "keep_files = '1s'").await?;
    acme.allow_uploads("acme");
    acme.edit("waybill.toml", "sweeper =", "retention.history = '1s'\nsweeper =");
    let _host = acme.host().await?;
    let stored = async |chunks: usize| {
        wait::until("the sweep", async || Ok((acme.count("upload_chunks") == chunks).then_some(()))).await
    };
    let (needed, dismissed) = (acme.unsent("needed").await?, acme.unsent("dismissed").await?);
    acme.ok(&format!("waybill job give-up {dismissed} --reason 'sent by mail'"));
    acme.delivered("done").await?;
    stored(1).await?;
    acme.run("waybill job resend done --reason lost").says(4, &["NotKept"]);
    acme.explain(&dismissed).says(0, &["from current data"]);

    add_row(&acme);
    acme.becomes(&acme.retry(&needed, ""), "Completed").await?;
    assert_eq!(acme.server.read("/needed.csv").unwrap(), ONE_ROW);

    acme.edit("partners/acme/destinations.toml", "keep_files = '1s'", "keep_files = '1h'");
    acme.until("psql $DB -Atc 'SELECT rules FROM destinations'", "3600").await?;
    acme.delivered("long").await?;
    let later = acme.unsent("later").await?;
    acme.ok(&format!("waybill job give-up {later} --reason 'not needed'"));
    acme.until("waybill purge --admin-url $DB; waybill job explain later", "purged").await?;
    acme.ok("waybill job resend long --name copy.csv --reason lost --wait");

    // Removing the file through its resend also removes the original upload, which differs from the compressed file that was sent.
    acme.edit("partners/acme/destinations.toml", "tenant = ", "settings = { compress = 'gzip' }\ntenant = ");
    acme.until("waybill audit", "settings.compress").await?;
    acme.ok("echo private >upload");
    acme.delivered("erased --file upload").await?;
    acme.ok("waybill job resend erased --name other.csv --reason lost --wait");
    acme.ok("waybill job remove-file erased/resend-1 --reason erasure");
    assert_eq!(acme.count("deliveries JOIN uploads ON id = upload_id WHERE removed_at IS NULL"), 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_job_waits_while_file_storage_is_full_and_does_not_use_up_its_attempts() -> anyhow::Result<()> {
    let acme = with_table(&[KEEPS], "keep_files = '1h'").await?;
    acme.edit("waybill.toml", "worker = {", "worker = { max_attempts = 1,");
    acme.ok(
        r#"psql $DB -c "CREATE FUNCTION source.full() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE disk_full; END';
               CREATE TRIGGER is_full BEFORE INSERT ON upload_chunks EXECUTE FUNCTION source.full()""#,
    );
    let _host = acme.host().await?;
    let job = acme.create("a");
    acme.until("waybill job list --key a --json", "\"attempts\": 2").await?;
    acme.tells(&job, "file storage failed").await?;
    assert_eq!(acme.publishes("a"), 0);
    acme.ok("psql $DB -c 'DROP TRIGGER is_full ON upload_chunks'");
    acme.becomes(&job, "Completed").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn nothing_is_kept_unless_the_rules_say_so() -> anyhow::Result<()> {
    let acme = with_table(&[KEEPS], "scope = []").await?;
    let _host = acme.host().await?;
    acme.delivered("a").await?;
    assert_eq!([acme.count("uploads"), acme.count("kept_files"), acme.count("content_digests")], [0; 3]);
    acme.run("waybill job resend a --reason lost").says(4, &["NotKept", "keep_files"]);
    for (rule, says) in [
        ("keep_files = '30'", "\"30d\""),
        ("keep_clear_text = true", "needs `keep_files`"),
        ("same_content = 'no'", "wait"),
    ] {
        acme.ok("rm -rf other; cp -r partners/acme other");
        acme.edit("other/destinations.toml", "scope = []", rule);
        acme.run("waybill plugin inspect other").says(4, &[says]);
    }
    Ok(())
}
