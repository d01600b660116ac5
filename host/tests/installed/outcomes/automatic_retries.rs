//! Automatic retries ("standing orders" in the schema). They apply to a delivery key with all its jobs, and people are told
//! while one is pending.

use serde_json::Value;
use waybill_tests::sftp_partner::{KEEPS, REUSED};
use waybill_tests::sftp_server::{Action, Fault, Gate, When};
use waybill_tests::{Process, Proxy, SftpPartner, proxy};

/// Turns on automatic retries, and starts a host that does not create them. `sweeper` starts a host that does.
async fn with_an_order(acme: &SftpPartner) -> anyhow::Result<Process> {
    acme.ok("cp waybill.toml sweeper.toml");
    acme.edit("waybill.toml", "sweeper = { every_seconds = 1 }", "sweeper = { every_seconds = 3600 }");
    let host = acme.host().await?;
    acme.ok("waybill job retry --destination acme --automatically 3 --reason flaky");
    Ok(host)
}

fn sweeper(acme: &SftpPartner) -> anyhow::Result<Process> {
    acme.start("exec waybill serve --roles upkeep --config sweeper.toml")
}

/// The jobs of a key, newest first.
fn jobs(acme: &SftpPartner, key: &str) -> Vec<Value> {
    acme.ok(&format!("waybill job list --key {key} --json")).json().as_array().unwrap().clone()
}

fn latest(acme: &SftpPartner, key: &str) -> String {
    jobs(acme, key)[0]["job"].as_str().unwrap().to_owned()
}

async fn replacement(acme: &SftpPartner, key: &str) -> anyhow::Result<String> {
    acme.until(&format!("waybill job list --key {key} --json"), "\"replaces\": \"").await?;
    Ok(latest(acme, key))
}

#[track_caller]
fn advises_no_new_job(acme: &SftpPartner, job: &str, says: &[&str]) {
    let said = acme.explain(job).says(0, says).said;
    assert!(!said.contains("job create") && !said.contains("no delivery is planned"), "{said}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn explain_and_wait_follow_the_key_before_and_after_its_replacement_and_after_a_purge() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.rule("acme", "in_order = true");
    let _host = with_an_order(&acme).await?;
    acme.server.once(When::Before, Action::Write, Fault::Cut);
    let waiting = acme.start("exec waybill job create --destination acme --key a --wait")?;
    waiting.logs("will be retried").await?;
    let original = latest(&acme, "a");
    advises_no_new_job(&acme, &original, &["will be retried", "delivered yet", "job cancel"]);
    acme.run("waybill job list").says(0, &["awaits an"]);
    acme.run("waybill job create --destination acme --key a").says(4, &["KeyTaken", "will be retried"]);
    assert!(!acme.run("waybill doctor").said.contains("order_blocked"));
    assert_eq!(acme.count("events WHERE type = 'job.ended' AND detail ->> 'awaits_standing_order' = '1'"), 1);
    acme.ok(r#"cp waybill.toml purge.toml; echo 'retention.history = "1s"' >>purge.toml"#);
    let purge = "waybill purge --config purge.toml --admin-url $DB";
    acme.run(purge).says(0, &["0 jobs"]);

    acme.ok("waybill partner disable acme --reason later");
    let _sweeper = sweeper(&acme)?;
    let second = replacement(&acme, "a").await?;
    advises_no_new_job(&acme, &original, &[&format!("job {second} is Queued")]);
    acme.ok("waybill partner resume acme --reason now");
    waiting.logs("Delivered ").await?;
    waiting.wait();
    assert_eq!(acme.publishes("a"), 1);

    acme.until(&format!("{purge}; waybill job explain {original} --full"), "were purged").await?;
    advises_no_new_job(&acme, &original, &[&format!("job {second} delivered the file"), "a was delivered."]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn any_recorded_cancellation_excludes_its_delivery_key_from_automatic_retries() -> anyhow::Result<()> {
    const OUT: &str = "will not be retried";
    let acme = SftpPartner::new(&[KEEPS]).await?;
    let _host = with_an_order(&acme).await?;
    let cancel = |job: &str| acme.run(&format!("waybill job cancel {job} --reason 'wrong amounts'"));

    let upload = acme.server.hold(When::Before, Action::Write);
    acme.server.once(When::Before, Action::Close, Fault::Cut);
    let late = acme.create("late");
    upload.reached().await?;
    cancel(&late).says(4, &["TooLate", OUT]);
    upload.open();
    acme.becomes(&late, "Failed/NotDelivered").await?;
    acme.explain(&late).says(0, &["someone canceled"]);
    let failed = acme.unsent("failed").await?;
    cancel(&failed).says(4, &["AlreadyEnded", OUT]);
    let [racing, queued, wanted] =
        [acme.unsent("racing").await?, acme.unsent("queued").await?, acme.unsent("wanted").await?];

    // This cancellation has not committed when the sweep comes.
    acme.ok("waybill partner disable acme --reason later");
    let (line, gate) = (Proxy::before(&acme.database)?, Gate::default());
    line.at("request_cancellation, the record", proxy::Fault::hold(proxy::Moment::After, gate.clone()));
    let url = line.address().url("postgres", acme.database.name());
    let slow = acme.start(&format!("WAYBILL_DATABASE_URL='{url}' exec waybill job cancel {racing}"))?;
    gate.reached().await?;
    let _sweeper = sweeper(&acme)?;
    let (unwanted, second) = (replacement(&acme, "queued").await?, replacement(&acme, "wanted").await?);
    gate.open();
    slow.logs(OUT).await?;

    cancel(&queued).says(4, &[OUT, &format!("job {unwanted} is canceled too")]);
    acme.run(&format!("waybill audit --target {unwanted}")).says(0, &["job.cancel", "wrong amounts"]);
    acme.ok("waybill partner resume acme --reason now");
    acme.becomes(&second, "Completed").await?;
    cancel(&wanted).says(4, &[&format!("job {second} has already delivered")]);
    acme.run("waybill job retry --destination acme --reason all").says(0, &["has canceled it", "0 jobs"]);
    let counts =
        ["late", "failed", "racing", "queued", "wanted"].map(|key| (jobs(&acme, key).len(), acme.publishes(key)));
    assert_eq!(counts, [(1, 0), (1, 0), (1, 0), (2, 0), (2, 1)]);

    // A person can still decide otherwise, and canceling the original does not overrule that person.
    acme.ok("waybill partner disable acme --reason later");
    let by_hand = acme.retry(&late, "");
    cancel(&late).says(4, &[&format!("job {by_hand} is Queued and will still be sent")]);
    acme.ok("waybill partner resume acme --reason now");
    acme.becomes(&by_hand, "Completed").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_automatic_retry_never_overwrites_a_newer_file_with_an_older_one() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS, REUSED]).await?;
    acme.allow_uploads("acme");
    acme.set_query("SELECT 'from the query' AS text FROM pg_advisory_xact_lock_shared(7)");
    let _host = with_an_order(&acme).await?;
    acme.ok("for n in {1..9}; do echo version $n >v$n; done");
    let version = |number: u8| format!("v{number} --file v{number}");
    let partner_has =
        |number: u8| assert_eq!(acme.server.read("/feed.csv"), Some(format!("version {number}\n").into()));

    // The newer file is delivered, or on its way, when the automatic retry is considered.
    let first = acme.unsent(&version(1)).await?;
    acme.delivered(&version(2)).await?;
    acme.explain(&first).says(0, &["must not follow", "v2 has used"]);
    let third = acme.unsent(&version(3)).await?;
    let upload = acme.hold_close(".part");
    let fourth = acme.create(&version(4));
    upload.reached().await?;
    advises_no_new_job(&acme, &third, &["retry is waiting"]);
    upload.open();
    acme.becomes(&fourth, "Completed").await?;

    // Both are retried automatically, and the newer one gets the name first.
    acme.unsent(&version(5)).await?;
    acme.unsent(&version(6)).await?;
    let upload = acme.hold_close(".part");
    let sweeping = sweeper(&acme)?;
    upload.reached().await?;
    // The older one must be in the queue when the newer one arrives. A running one is refused at its publish fence, as below.
    let (older, newer) = (replacement(&acme, "v5").await?, replacement(&acme, "v6").await?);
    acme.ok("waybill partner disable acme --reason 'to keep the older one queued'");
    acme.becomes(&older, "Queued").await?;
    upload.open();
    acme.becomes(&newer, "Completed").await?;
    acme.ok("waybill partner resume acme --reason 'the newer one has arrived'");
    acme.becomes(&older, "Rejected").await?;
    sweeping.stop();
    partner_has(6);

    // The newer file is delivered while the older one's replacement is being built.
    acme.unsent("v7").await?;
    acme.run(&format!("waybill job cancel {}", acme.unsent(&version(8)).await?)).says(4, &[]);
    let lock =
        acme.start("/usr/bin/mkfifo never; exec psql $DB -c \"SELECT 'locked', pg_advisory_lock(7)\" -f never")?;
    acme.until("psql $DB -Atc \"SELECT 'locks: ' || count(*) FROM pg_locks JOIN pg_database ON oid = database WHERE objid = 7 AND datname = current_database()\"", "locks: 1").await?;
    let _sweeper = sweeper(&acme)?;
    let slow = replacement(&acme, "v7").await?;
    acme.becomes(&slow, "Running").await?;
    acme.delivered(&version(9)).await?;
    drop(lock);
    acme.becomes(&slow, "Failed/NotDelivered").await?;
    acme.explain(&slow).says(0, &["v9 has used"]);

    acme.run("waybill job retry --destination acme --reason all").says(0, &["a newer delivery", "0 jobs"]);
    partner_has(9);
    assert_eq!(acme.publishes("feed"), 4);
    assert_eq!(["v1", "v3", "v5", "v7"].map(|key| jobs(&acme, key).len()), [1, 1, 2, 2]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn changing_the_retry_limit_keeps_pending_retries_and_turning_them_off_drops_them() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    let _host = with_an_order(&acme).await?;
    let order =
        |times: u8| acme.ok(&format!("waybill job retry --destination acme --automatically {times} --reason changed"));
    let withdrawn = acme.unsent("withdrawn").await?;
    order(0);
    order(3);
    acme.unsent("promised").await?;
    order(5);
    let _sweeper = sweeper(&acme)?;
    acme.becomes(&replacement(&acme, "promised").await?, "Completed").await?;
    acme.explain(&withdrawn).says(0, &["before it was turned on"]);
    assert_eq!(["promised", "withdrawn"].map(|key| acme.publishes(key)), [1, 0]);
    Ok(())
}
