//! An unknown file under a reused name is overwritten only after a person has adopted that exact file.

use waybill_tests::sftp_partner::{DECIDED, KEEPS, REUSED};
use waybill_tests::{ApiHost, SftpPartner};

const OCCUPIED: &str = "Failed/FinalNameOccupied";

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_file_whose_delivery_was_lost_in_a_restore_can_be_adopted_and_the_blocked_delivery_retried()
-> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS, REUSED]).await?;
    acme.set_query("SELECT :n::integer AS n");
    acme.rule("acme", "scope = ['n']");
    let host = acme.host().await?;
    let first = acme.delivered("first --scope n=1").await?;
    host.stop();
    let forgotten = acme.create("forgotten --scope n=2");
    acme.ok("pg_dump --clean $DB >dump.sql");
    let host = acme.host().await?;
    acme.becomes(&forgotten, "Completed").await?;
    host.stop();
    acme.ok("psql -q -v ON_ERROR_STOP=1 $DB -f dump.sql");
    acme.ok(&format!("waybill job settle {forgotten} --outcome delivered {DECIDED}"));
    acme.ok("waybill database accept --all --lost asked");

    let _host = acme.host().await?;
    let blocked = acme.create("blocked --scope n=3");
    acme.becomes(&blocked, OCCUPIED).await?;
    acme.run("waybill doctor").says(4, &["unknown_file", &blocked, "waybill job adopt"]);
    acme.explain(&blocked).says(0, &[&format!("waybill job adopt {blocked}")]);
    acme.run(&format!("waybill job retry {blocked} --reason again")).says(4, &["NotReplaceable"]);
    acme.run(&format!("waybill job adopt {first} --reason ours")).says(4, &["NothingToAdopt"]);
    acme.run(&format!("waybill job adopt {blocked} --reason 'ours, forgotten'")).says(0, &["feed.csv", "job retry"]);
    acme.run("waybill audit").says(0, &["job.adopt", "rosa", "ours, forgotten"]);
    // The blocked job's file is still undelivered.
    acme.run("waybill doctor").says(4, &["PROBLEM undelivered", &blocked]).omits(&["unknown_file"]);
    acme.explain(&blocked).says(0, &["rosa adopted", "overwrites the adopted"]).omits(&["not delete"]);
    assert_eq!(acme.publishes("feed"), 2);

    acme.becomes(&acme.retry(&blocked, ""), "Completed").await?;
    assert!(String::from_utf8(acme.server.read("/feed.csv").unwrap())?.contains('3'));
    acme.delivered("next --scope n=4").await?;
    assert_eq!(acme.publishes("feed"), 4);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn another_tools_file_is_adopted_in_the_console_and_only_that_very_file_is_overwritten() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS, REUSED]).await?;
    acme.allow_uploads("acme");
    let api_host = ApiHost::of(acme, "[uploads]\nkeep = '0s'").await?;
    let api = &api_host.admin;
    api_host.server.put("/feed.csv", "monday")?;
    let job = api_host.create("a");
    api_host.becomes(&job, OCCUPIED).await?;
    api.get(&format!("/jobs/{job}")).is(200, &["Adopt the file"]);
    let form = format!("known=%7B%22job%22:%22{job}%22%7D&reason=moved");
    api.send("POST", "/actions/job.adopt", &form, &["Idempotency-Key: adopt"]).is(200, &["is adopted"]);

    // The other tool has run once more.
    api_host.server.put("/feed.csv", "friday")?;
    let replacement = api_host.retry(&job, "");
    api_host.becomes(&replacement, OCCUPIED).await?;
    assert_eq!(api_host.server.read("/feed.csv"), Some("friday".into()));
    api_host.ok("echo older >older; echo newer >newer");
    let uploaded = api_host.create("b --file older");
    api_host.becomes(&uploaded, OCCUPIED).await?;
    api_host.ok(&format!("waybill job adopt {replacement} --reason moved"));
    api_host.delivered("c --file newer").await?;
    api_host.explain(&uploaded).says(0, &["rosa adopted", "older data"]);
    // The delivered upload is removed, and the one that failed on the adopted file is kept.
    api_host.until("psql $DB -Atc \"SELECT 'removed' FROM uploads WHERE removed_at IS NOT NULL\"", "removed").await?;
    api_host.becomes(&api_host.retry(&uploaded, ""), "Completed").await?;
    assert_eq!(api_host.server.read("/feed.csv"), Some("older\n".into()));

    // The adoption expired with the first delivery after it.
    api_host.server.put("/feed.csv", "friday")?;
    api_host.becomes(&api_host.create("d"), OCCUPIED).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn no_file_is_adopted_without_the_partners_agreement_to_overwrite() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS, REUSED]).await?;
    acme.edit("partners/acme/partner.toml", "overwrites_last = 'their mail'", "");
    let _host = acme.host().await?;
    acme.server.put("/feed.csv", "not collected yet")?;
    let job = acme.create("a");
    acme.becomes(&job, OCCUPIED).await?;
    assert!(!acme.explain(&job).said.contains("job adopt"));
    acme.run(&format!("waybill job adopt {job} --reason moved")).says(4, &["NotAdoptable", "overwrites_last"]);
    Ok(())
}
