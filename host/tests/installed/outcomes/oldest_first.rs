//! Files under a reused name go oldest first, and when a newer file may supersede an older one.

use waybill_tests::SftpPartner;
use waybill_tests::sftp_partner::{KEEPS, REUSED};

const MANIFEST: &str = "partners/acme/partner.toml";

/// A partner whose files overwrite each other, and the files `v1` to `v4` to upload.
async fn with_versions(more: &str) -> anyhow::Result<SftpPartner> {
    let acme = SftpPartner::new(&[KEEPS, REUSED, more]).await?;
    acme.allow_uploads("acme");
    acme.ok("for n in {1..4}; do echo version $n >v$n; done");
    Ok(acme)
}

fn feed(acme: &SftpPartner) -> String {
    String::from_utf8(acme.server.read("/feed.csv").unwrap_or_default()).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_partner_is_left_with_the_newest_file_whichever_job_is_tried_first() -> anyhow::Result<()> {
    let acme = with_versions("").await?;
    acme.edit("waybill.toml", "worker = {", "worker = { concurrency = 1,");
    acme.host().await?.stop();
    for number in 1..=3 {
        acme.create(&format!("v{number} --file v{number} --priority {number}"));
    }
    // A job that is not due yet keeps no other job waiting.
    acme.create("later --file v1 --not-before 2999-01-01Z");
    let _host = acme.serve(&["acme"]).await?;
    acme.completes(3).await?;
    assert_eq!(feed(&acme), "version 3\n");
    acme.delivered("v4 --file v4").await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_newer_file_supersedes_one_that_has_failed_or_waits_for_a_person() -> anyhow::Result<()> {
    let acme = with_versions("empty = 'wait'").await?;
    let _host = acme.host().await?;
    acme.unsent("v1 --file v1").await?;
    acme.ok(": >empty");
    let empty = acme.create("empty --file empty");
    acme.tells(&empty, "waybill job approve").await?;
    acme.delivered("v3 --file v3").await?;

    acme.run(&format!("waybill job approve {empty} --reason expected"));
    acme.becomes(&empty, "Rejected").await?;
    acme.explain(&empty).says(0, &["A newer file has already been sent"]).omits(&["job create"]);
    assert_eq!(feed(&acme), "version 3\n");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_failed_file_with_its_own_period_is_not_superseded() -> anyhow::Result<()> {
    let acme = with_versions("").await?;
    acme.set_query("SELECT :period_start::text AS since");
    acme.rule("acme", "scope = ['period_start']");
    let _host = acme.host().await?;
    let monday = acme.unsent("monday --scope period_start=monday").await?;
    let tuesday = acme.create("tuesday --scope period_start=tuesday");
    acme.tells(&tuesday, &format!("previous job, {monday}")).await?;
    acme.run("waybill doctor").says(4, &["PROBLEM order_blocked", &monday]);
    assert_eq!(feed(&acme), "");

    acme.retry(&monday, "");
    acme.completes(2).await?;
    assert!(feed(&acme).contains("tuesday"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn without_overwrites_a_failed_file_blocks_its_own_name_until_it_is_given_up() -> anyhow::Result<()> {
    let acme = with_versions("").await?;
    acme.edit(MANIFEST, "overwrites_last = 'their mail'", "");
    acme.edit(MANIFEST, "feed.csv", "{scope.name}.csv");
    acme.rule("acme", "scope = ['name']");
    let _host = acme.host().await?;
    let failed = acme.unsent("v1 --file v1 --scope name=feed").await?;
    let newer = acme.create("v2 --file v2 --scope name=feed");
    acme.tells(&newer, &format!("previous job, {failed}")).await?;
    acme.delivered("v3 --file v3 --scope name=other").await?;
    assert_eq!(feed(&acme), "");

    acme.ok(&format!("waybill job give-up {failed} --reason outdated"));
    acme.becomes(&newer, "Completed").await?;
    assert_eq!(feed(&acme), "version 2\n");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn queued_files_with_the_same_content_are_all_delivered() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[]).await?;
    acme.ok("mkdir out; waybill partner add stock --to out --from-env DB --all-rows --sql 'SELECT 1 AS id' \
         --file-name stock.csv --names-reused --overwrites-last mail --no-input");
    acme.serve(&["stock"]).await?.stop();
    let jobs = ["a", "b", "c", "d"].map(|key| acme.create_at("stock", key));
    let _host = acme.serve(&["stock"]).await?;
    for job in jobs {
        acme.becomes(&job, "Completed").await?;
    }
    Ok(())
}
