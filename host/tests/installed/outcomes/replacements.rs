//! Before it sends, a replacement checks every earlier attempt of its delivery key that may have arrived, and no other attempt.

use waybill_tests::sftp_partner::{ANSWERS, DECIDED, KEEPS};
use waybill_tests::sftp_server::{Action, Fault, Gate, When};
use waybill_tests::{Proxy, SftpPartner, proxy, wait};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_replacement_prevents_a_late_publish_of_the_original_even_if_a_person_ruled_that_out() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.no_later_checks();
    let _host = acme.host().await?;
    let late = Gate::default();
    acme.server.once(When::Before, Action::Link, Fault::CutThen(late.clone()));
    let original = acme.create("a");
    acme.becomes(&original, "OutcomeUnknown").await?;
    acme.becomes(&acme.resend_anyway(&original, "--cannot-upload surely"), "Completed").await?;
    assert!(acme.server.collect("/a.csv"));
    late.open();
    acme.server.all_answered().await?;
    assert_eq!((acme.server.times_created("/a.csv"), acme.publishes("a")), (2, 1));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_acceptance_of_an_earlier_replacement_stops_the_next() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS, ANSWERS]).await?;
    let _host = acme.host().await?;
    let original = acme.unsent("a").await?;
    acme.collects(".csv");
    let first = acme.retry(&original, "");
    acme.becomes(&first, "OutcomeUnknown").await?;
    acme.ok(&format!("waybill job settle {first} --outcome not-delivered {DECIDED}"));
    acme.server.put("/a.csv.ack", "OK a")?;
    acme.becomes(&acme.retry(&original, "--cannot-upload surely"), "Failed/OriginalDelivered").await?;
    acme.ok(&format!("waybill job settle {first} --outcome delivered --anyway {DECIDED}"));
    assert_eq!(acme.publishes("a"), 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_file_of_an_earlier_replacement_is_not_taken_for_the_originals() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    let _host = acme.host().await?;
    let original = acme.unsent("a").await?;
    let first = acme.retry(&original, "");
    acme.becomes(&first, "Completed").await?;
    acme.ok(&format!("waybill job settle {first} --outcome not-delivered --anyway {DECIDED}"));
    let second = acme.retry(&original, "--file-removed");
    acme.becomes(&second, "Failed/OriginalDelivered").await?;
    acme.explain(&second).says(0, &[&format!("job explain {first}"), "sent it before"]);
    assert_eq!(acme.publishes("a"), 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_acceptance_during_the_replacements_upload_completes_the_original_and_stops_the_publish()
-> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS, ANSWERS]).await?;
    let _host = acme.host().await?;
    acme.collects(".csv");
    let original = acme.create("a");
    acme.becomes(&original, "OutcomeUnknown").await?;
    let upload = acme.hold_close(".part");
    let replacement = acme.resend_anyway(&original, "--cannot-upload surely");
    upload.reached().await?;
    acme.server.put("/a.csv.ack", "OK a")?;
    acme.becomes(&original, "Completed").await?;
    upload.open();
    acme.becomes(&replacement, "Failed/OriginalDelivered").await?;
    assert_eq!(acme.publishes("a"), 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_original_that_never_passed_the_publish_fence_does_not_block_its_replacement() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    let _host = acme.host().await?;
    let original = acme.unsent("a").await?;
    acme.server.always(When::Before, Action::Read, Fault::refuse(3, "write only"));
    acme.becomes(&acme.retry(&original, ""), "Completed").await?;
    assert_eq!(acme.publishes("a"), 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_decision_whose_database_reply_is_lost_is_reported_as_unknown_and_can_be_repeated() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    let _host = acme.host().await?;
    let job = acme.delivered("a").await?;
    assert!(acme.server.collect("/a.csv"));
    let line = Proxy::before(&acme.database)?;
    let url = line.address().url("postgres", acme.database.name());
    for (statement, command) in [
        ("correct", format!("waybill job settle {job} --outcome not-delivered --anyway {DECIDED}")),
        ("create_replacement", format!("waybill job retry {job} --reason lost --file-removed")),
    ] {
        line.at(statement, proxy::Fault::cut(proxy::Moment::Before));
        acme.run(&format!("WAYBILL_DATABASE_URL='{url}' {command}")).says(5, &["not known"]);
        acme.ok(&command);
        acme.run(&command).says(4, &[]);
    }
    acme.until("waybill job list", "Delivered").await?;
    assert_eq!(acme.publishes("a"), 2);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_bulk_retry_replaces_only_jobs_whose_files_cannot_have_arrived() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    let _host = acme.host().await?;
    let unsent = [acme.unsent("a").await?, acme.unsent("b").await?];
    let sent = acme.delivered("c").await?;
    assert!(acme.server.collect("/c.csv"));
    acme.ok(&format!("waybill job settle {sent} --outcome not-delivered --anyway {DECIDED}"));
    let bulk = "waybill job retry --destination acme --reason fixed";
    acme.run(&format!("{bulk} --since 2999-01-01T00:00:00Z")).says(0, &["Created: 0 jobs"]);
    acme.run(&format!("{bulk} --dry-run")).says(0, &["DryRun: 2 jobs", &unsent[0], &unsent[1]]);
    acme.run(bulk).says(0, &["Created: 2 jobs"]);
    acme.run(bulk).says(0, &["Created: 0 jobs"]);
    for job in &unsent {
        acme.tells(job, "delivered the file").await?;
    }
    assert_eq!(["a", "b", "c"].map(|key| acme.publishes(key)), [1, 1, 1]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn automatic_retries_cover_only_later_unsent_jobs_keep_to_their_limit_and_name_who_enabled_them()
-> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    let _host = acme.host().await?;
    acme.unsent("earlier").await?;
    let shown = acme.ok("waybill partner show acme --json").json();
    assert_eq!(shown["destination"].get("standing_order"), Some(&serde_json::Value::Null));
    let retry = "waybill job retry --destination acme";
    acme.run(&format!("{retry} --automatically 11 --reason flaky")).says(2, &["0..=10"]);
    acme.run(&format!("{retry} --automatically 1 --reason flaky --as ida")).says(0, &["InForce"]);
    let sent = acme.delivered("sent").await?;
    assert!(acme.server.collect("/sent.csv"));
    acme.ok(&format!("waybill job settle {sent} --outcome not-delivered --anyway {DECIDED}"));
    acme.server.once(When::Before, Action::Write, Fault::Cut);
    acme.unsent("twice").await?;
    let jobs = |key| acme.ok(&format!("waybill job list --key {key} --json")).json().as_array().unwrap().clone();
    let second = wait::until("a replacement", async || Ok(Some(jobs("twice")).filter(|jobs| jobs.len() > 1))).await?;
    let second = second[0]["job"].as_str().unwrap();
    acme.becomes(second, "Failed/NotDelivered").await?;
    acme.explain(second).says(0, &["ida", "1: flaky"]);

    // The sweep that retries this job has also considered all the others, and skipped them.
    acme.tells(&acme.unsent("once").await?, "delivered the file").await?;
    let counts = ["earlier", "sent", "twice", "once"].map(|key| (jobs(key).len(), acme.publishes(key)));
    assert_eq!(counts, [(1, 0), (1, 1), (2, 0), (2, 1)]);
    acme.run(&format!("{retry} --automatically 0 --reason fixed")).says(0, &["NoOrder"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_acceptance_that_fits_two_attempts_stops_a_third_before_or_during_its_upload() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS, ANSWERS]).await?;
    let _host = acme.host().await?;
    acme.collects(".csv");
    for key in ["before", "during"] {
        let accept = || acme.server.put(&format!("/{key}.csv.ack"), format!("OK {key}"));
        let original = acme.create(key);
        acme.becomes(&original, "OutcomeUnknown").await?;
        let first = acme.resend_anyway(&original, "--cannot-upload surely");
        acme.becomes(&first, "OutcomeUnknown").await?;
        acme.ok(&format!("waybill job settle {first} --outcome not-delivered {DECIDED}"));
        let upload = (key == "during").then(|| acme.hold_close(".part"));
        if upload.is_none() {
            accept()?;
        }
        let second = acme.resend_anyway(&original, "--cannot-upload surely");
        if let Some(upload) = upload {
            upload.reached().await?;
            accept()?;
            acme.tells(&original, "says accepted").await?;
            upload.open();
        }
        acme.becomes(&second, "Failed/OriginalDelivered").await?;
        assert_eq!(acme.publishes(key), 2);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_retry_is_not_called_safe_after_the_same_job_was_created_again() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    let _host = acme.host().await?;
    acme.unsent("a").await?;
    acme.run("waybill job explain a").says(0, &["cannot arrive twice"]);
    acme.delivered("again").await?;
    acme.run("waybill job explain a").says(0, &["may already have this data"]).omits(&["cannot arrive twice"]);
    Ok(())
}
