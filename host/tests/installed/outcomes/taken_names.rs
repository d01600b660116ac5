//! Under a constant name that may not be overwritten, jobs wait for the partner to take our previous file.

use waybill_tests::sftp_partner::{KEEPS, REUSED, TRIGGER};
use waybill_tests::sftp_server::{Action, Fault, When};
use waybill_tests::{ApiHost, SftpPartner};

const UNTAKEN: &str = "previous file \"feed.csv\"";

/// Each job has one attempt, and its file holds its parameter `n`.
async fn constant_name(contract: &[&str]) -> anyhow::Result<SftpPartner> {
    let acme = SftpPartner::with_clock(&[contract, &[KEEPS, REUSED]].concat()).await?;
    acme.edit("partners/acme/partner.toml", "overwrites_last = 'their mail'", "");
    acme.edit("waybill.toml", "worker = {", "worker = { max_attempts = 1,");
    acme.set_query("SELECT :n::integer AS n");
    acme.rule("acme", "scope = ['n']\nkeep_files = '1d'");
    Ok(acme)
}

/// The partner takes the file, and this returns its number.
fn take(acme: &SftpPartner) -> String {
    let file = String::from_utf8(acme.server.read("/feed.csv").unwrap()).unwrap();
    assert!(acme.server.collect("/feed.csv"));
    file.lines().last().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn jobs_wait_until_the_partner_collects_the_previous_file_and_are_sent_oldest_first() -> anyhow::Result<()> {
    let acme = ApiHost::of(constant_name(&[]).await?, "").await?;
    acme.delivered("a --scope n=1").await?;
    let second = acme.create("b --scope n=2");
    acme.tells(&second, UNTAKEN).await?;
    let [canceled, third] = ["x --scope n=9", "c --scope n=3 --priority 9"].map(|key| acme.create(key));
    for job in [&canceled, &third] {
        acme.tells(job, "“b” will").await?;
    }
    acme.ok(&format!("waybill job cancel {canceled}"));
    acme.run("waybill job list --json").says(0, &["not collected", "“b” will"]);
    acme.admin.get(&format!("/jobs/{second}")).is(200, &["not collected"]);

    // Further checks of the name do not claim the job, so they build no file and read no rows.
    acme.until("psql $DB -Atc \"SELECT 'checked' FROM name_waits WHERE checks > 2\"", "checked").await?;
    assert_eq!(acme.count(&format!("export_attempt_events WHERE kind = 'Claimed' AND job_id = '{second}'")), 1);
    acme.run("waybill doctor").omits(&["PROBLEM name_taken"]);
    acme.database.pass("1 hour").await?;
    acme.run("waybill doctor").says(4, &["PROBLEM name_taken", &second]).omits(&[&third]);
    acme.admin.get("/").is(200, &["Name is taken"]);

    let resend = acme.ok("waybill job resend a --reason lost --json").json()["job"].as_str().unwrap().to_owned();
    acme.becomes(&resend, "Failed/FinalNameOccupied").await?;

    // A new job finds the name free, or taken by the second, and comes last in both cases.
    assert_eq!(take(&acme), "1");
    let fourth = acme.create("d --scope n=4");
    for (job, number) in [(&second, "2"), (&third, "3")] {
        acme.becomes(job, "Completed").await?;
        assert_eq!(take(&acme), number);
    }
    acme.becomes(&fourth, "Completed").await?;

    // If a foreign file replaces ours, the waiting job fails.
    let fifth = acme.create("e --scope n=5");
    acme.tells(&fifth, UNTAKEN).await?;
    acme.server.put("/feed.csv", "from another tool")?;
    acme.becomes(&fifth, "Failed/FinalNameOccupied").await?;
    assert_eq!((acme.publishes("feed"), acme.count("name_waits")), (4, 0));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_wait_for_a_name_also_applies_to_trigger_files_and_replacements_and_ends_when_the_job_expires()
-> anyhow::Result<()> {
    let acme = constant_name(&[TRIGGER]).await?;
    let _host = acme.host().await?;
    acme.server.once(When::Before, Action::Write, Fault::Cut);
    let failed = acme.create("a --scope n=1");
    acme.becomes(&failed, "Failed/NotDelivered").await?;
    // Until someone decides about the failed job, no newer file gets its name.
    acme.run(&format!("waybill job cancel {failed} --reason later")).says(4, &["AlreadyEnded"]);
    acme.delivered("b --scope n=2").await?;

    // The one later check of the failed job may have seen the second file. The retry then needs `--file-removed`.
    let replacement = acme.retry(&failed, "--file-removed");
    acme.tells(&replacement, UNTAKEN).await?;
    assert!(acme.server.collect("/feed.csv.done"));
    assert_eq!(take(&acme), "2");
    acme.becomes(&replacement, "Completed").await?;

    assert_eq!(take(&acme), "1");
    let third = acme.create("c --scope n=3");
    acme.tells(&third, "still has \"feed.csv.done\"").await?;
    assert!(acme.server.collect("/feed.csv.done"));
    acme.becomes(&third, "Completed").await?;

    let late = acme.create("d --scope n=4 --not-after 2100-01-01T00:00:00Z");
    acme.tells(&late, UNTAKEN).await?;
    acme.ok("psql $DB -c \"UPDATE deliveries SET not_after = now() WHERE delivery_key = 'd'\"");
    acme.tells(&late, "was waiting for the file name \"feed.csv\"").await?.says(0, &["Rejected"]);
    assert_eq!(acme.publishes("feed"), 3);
    Ok(())
}
