//! Evidence that was observed is never discarded, and a file that could not be read is not taken to be absent.

use waybill_tests::installation::CSV;
use waybill_tests::sftp_partner::{ANSWERS, DECIDED, KEEPS, REUSED, TRIGGER};
use waybill_tests::sftp_server::{Action, Behaviour, Fault, When};
use waybill_tests::{ObjectStore, PartnerServer, Product, SftpPartner, object_store};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_publish_by_link_that_the_server_confirmed_never_ends_as_not_delivered() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.no_later_checks();
    let _host = acme.host().await?;
    acme.collects(".csv");
    let job = acme.create("a");
    acme.becomes(&job, "OutcomeUnknown").await?;
    for _ in 0..2 {
        acme.run(&format!("waybill job look {job}")).says(0, &["is OutcomeUnknown"]);
    }
    acme.explain(&job).says(0, &["has its final name", "may have reached"]);
    assert_eq!(acme.publishes("a"), 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_temporary_file_that_the_partner_took_leaves_the_outcome_unknown() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.no_later_checks();
    let _host = acme.host().await?;
    acme.collects(".part");
    let job = acme.create("a");
    acme.becomes(&job, "OutcomeUnknown").await?;
    acme.run("waybill partner list --tenant main").says(0, &["needs attention", "vanished"]);
    acme.ok("waybill partner resume acme --anyway");
    acme.run(&format!("waybill job look {job}")).says(0, &["is OutcomeUnknown", "may have taken"]);
    acme.ok(&format!("waybill job settle {job} --outcome delivered {DECIDED}"));
    assert_eq!(acme.publishes("a"), 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_partner_that_takes_file_and_trigger_at_once_has_a_completed_job() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&["collects = true", TRIGGER]).await?;
    acme.server.set_behaviour(Behaviour { rename_offered: false, ..Behaviour::default() });
    let _host = acme.host().await?;
    let trigger = acme.hold_close(".done");
    let job = acme.create("a");
    trigger.reached().await?;
    assert!(acme.server.collect("/a.csv") && acme.server.collect("/a.csv.done"));
    trigger.open();
    acme.becomes(&job, "Completed").await?;
    assert_eq!(acme.publishes("a"), 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_partner_that_collects_files_gets_a_rename_which_completes_the_job_even_if_the_file_is_gone()
-> anyhow::Result<()> {
    let acme = SftpPartner::new(&["collects = true"]).await?;
    let _host = acme.host().await?;
    acme.collects(".csv");
    acme.delivered("a").await?;
    assert_eq!(acme.publishes("a"), 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_later_check_finds_the_trigger_file_that_a_crashed_worker_wrote() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS, TRIGGER]).await?;
    acme.short_leases();
    let host = acme.host().await?;
    let trigger = acme.hold_close(".done");
    let job = acme.create("a");
    trigger.reached().await?;
    drop(host);
    let _host = acme.host().await?;
    acme.becomes(&job, "Completed").await?;
    assert_eq!((acme.publishes("a"), acme.server.times_written("/a.csv.done")), (1, 1));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_acknowledgment_file_that_is_overwritten_is_read_again() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS, REUSED, ANSWERS]).await?;
    let _host = acme.host().await?;
    acme.delivered("week1").await?;
    acme.server.put("/feed.csv.ack", "OK week1")?;
    let job = acme.delivered("week2").await?;
    acme.server.put("/feed.csv.ack", "NO week2")?;
    acme.tells(&job, "partner refused it").await?;
    assert_eq!(acme.publishes("feed"), 2);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn only_a_check_that_could_read_the_acknowledgments_ends_the_wait_for_them() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS, &ANSWERS.replace("600", "1")]).await?;
    let _host = acme.host().await?;
    let upload = acme.hold_close(".part");
    let job = acme.create("a");
    upload.reached().await?;
    acme.server.always(When::Before, Action::List, Fault::refuse(4, "down"));
    upload.open();
    acme.tells(&job, "checked again").await?.says(0, &["ALERT: The partner's answer is not known"]);
    acme.server.put("/a.csv.ack", "NO a")?;
    acme.server.clear_hooks();
    acme.tells(&job, "partner refused it").await?;
    assert_eq!(acme.publishes("a"), 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_acknowledgment_that_is_too_large_or_not_understood_is_reported_as_such() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS, ANSWERS]).await?;
    waybill_tests::cap_resources()?;
    let _host = acme.host().await?;
    // With its first line, an answer has 64 KiB and one byte.
    let filling = "line\n".repeat(13_106) + "x\n";
    for (key, answer, told) in [
        ("a", format!("NO a\n{filling}"), "The partner refused it"),
        ("b", format!("OK b\n{filling}"), "is not known: \"b.csv.ack\" exists, but exceeds"),
        ("c", "ERROR\0bad header".to_owned(), "is not known: \"c.csv.ack\" exists, but matches no"),
    ] {
        let job = acme.delivered(key).await?;
        acme.server.put(&format!("/{key}.csv.ack"), answer)?;
        acme.tells(&job, told).await?;
        assert_eq!(acme.publishes(key), 1);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_delivered_file_that_changed_or_vanished_early_raises_an_alert_and_determines_the_advice()
-> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    let _host = acme.host().await?;
    let (emptied, gone) = (acme.delivered("a").await?, acme.delivered("b").await?);
    acme.server.put("/a.csv", "")?;
    assert!(acme.server.collect("/b.csv"));
    for job in [&emptied, &gone] {
        acme.run(&format!("waybill job look {job}")).says(0, &["Completed. ALERT"]);
        acme.explain(job).says(0, &["all of it?", "received the whole"]);
    }
    acme.ok(&format!("waybill job settle {emptied} --outcome not-delivered --anyway {DECIDED}"));
    acme.run(&format!("waybill job retry {emptied} --reason empty")).says(4, &["--overwrite-agreement"]);
    acme.becomes(&acme.retry(&emptied, "--overwrite-agreement mail"), "Completed").await?;
    assert_eq!((acme.publishes("a"), acme.server.read("/a.csv")), (2, Some(CSV.into())));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_http_status_of_a_bucket_decides_the_outcome_unless_it_is_a_server_error() -> anyhow::Result<()> {
    let (acme, store) = (SftpPartner::new(&[]).await?, ObjectStore::start().await?);
    let keys = store.key_files();
    let to = format!(
        "--to s3://deliveries/in --store {} --access-key-file {} --secret-key-file {}",
        store.url(),
        keys.access().display(),
        keys.secret().display()
    );
    acme.add("bucket", &to, &["collects = true"]);
    let _host = acme.serve(&["bucket"]).await?;
    // After the 200 there is no object, as when the partner takes it at once.
    for (status, state) in
        [(200, "Completed"), (503, "OutcomeUnknown"), (409, "Failed/NotDelivered"), (403, "Failed/NotDelivered")]
    {
        let name = format!("{status}.csv");
        store.once(
            "PUT",
            &name,
            if status == 200 { object_store::Fault::Collected } else { object_store::Fault::Answer(status) },
        );
        acme.becomes(&acme.create_at("bucket", &status.to_string()), state).await?;
        assert_eq!(store.asked("PUT", &name).len(), 1);
    }
    acme.run("waybill partner list --tenant main").says(0, &["needs attention"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_server_that_sends_nul_bytes_can_be_checked_and_enabled() -> anyhow::Result<()> {
    let (acme, server) = (SftpPartner::new(&[]).await?, PartnerServer::start(Product::AsyncSsh).await?);
    acme.add("python", &waybill_tests::sftp_partner::login(&server.reach()), &[]);
    let _host = acme.serve(&["python"]).await?;
    acme.ok("waybill partner disable python --reason new; waybill partner check python; waybill partner resume python --reason checked");
    acme.becomes(&acme.create_at("python", "a"), "Completed").await?;
    assert_eq!(std::fs::read_to_string(server.files().join("a.csv"))?, CSV);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn no_value_of_a_row_and_no_password_reaches_log_or_history() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[]).await?;
    // This message has the value without any quotation marks.
    acme.set_query("SELECT chr(name) FROM (SELECT 98765431 + generate_series(1, 2)) t (name)");
    let host = acme.start("URL=$DB$([[ $DB = *\\?* ]] && echo '&' || echo '?')password=canary; DB=$URL WAYBILL_DATABASE_URL=$URL exec waybill serve")?;
    host.logs("the bundle is served").await?;
    let job = acme.create("a");
    acme.becomes(&job, "Failed/BuildFailed").await?;
    let said = acme.explain(&job).says(0, &["SQLSTATE 54000"]).said + &host.log();
    assert!(!said.contains("98765432") && !said.contains("canary"), "{said}");
    assert_eq!(acme.publishes("a"), 0);
    Ok(())
}
