//! Recovery mode: after a restore, Waybill decides no job's outcome, creates no scheduled job and assigns no serial number
//! until a person has confirmed that it may.

use waybill_tests::SftpPartner;
use waybill_tests::nats::NatsServer;
use waybill_tests::sftp_partner::{DECIDED, KEEPS};
use waybill_tests::sftp_server::{Action, Fault, Gate, When};

use crate::kept_files::set_faults::delivery_state;

const DUMP: &str = "pg_dump --clean $DB >dump.sql";
const RESTORE: &str = "psql -q -v ON_ERROR_STOP=1 $DB -f dump.sql";
const HELD: &str = "history_known=false";
const NUMBERED: &str = "scope = []\nserial = { first = 1 }";
const EVERY_TWO_SECONDS: &str = "[[destination.schedule]]\nname = 'often'\ncron = '*/2 * * * * *'";

fn in_seconds(acme: &SftpPartner, seconds: i32) -> String {
    acme.ok(&format!("/usr/bin/date -u +%FT%TZ -d '{seconds} seconds'")).stdout.trim().to_owned()
}

/// Names the files `S001.csv` and so on.
fn name_by_number(acme: &SftpPartner) {
    acme.edit("partners/acme/partner.toml", "name = \"{key}", "name = \"S{serial:3}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn in_recovery_mode_a_job_is_not_rejected_edited_or_reported_as_late() -> anyhow::Result<()> {
    let acme = SftpPartner::with_clock(&[KEEPS]).await?;
    let host = acme.host().await?;
    acme.ok("waybill partner disable acme --reason backup");
    let soon = in_seconds(&acme, 120);
    let job = acme.create(&format!("late --not-after {soon} --deadline {soon}"));
    acme.ok(&format!("{DUMP}; waybill partner resume acme --reason backup"));
    acme.becomes(&job, "Completed").await?;
    host.stop();
    acme.ok(RESTORE);
    acme.database.pass("120 seconds").await?;

    let host = acme.host().await?;
    // The wake-up in the backup may have been deferred, so this command wakes the job again.
    acme.ok("waybill partner resume acme --reason restored");
    host.logs(HELD).await?;
    acme.run("waybill database show").says(0, &[&format!("{job}  Queued")]);
    acme.run(&format!("waybill job edit {job} --version 1 --no-not-before")).says(4, &["HistoryUnknown"]);
    acme.ok(&format!("waybill job settle {job} --outcome delivered {DECIDED}"));
    acme.ok("waybill database accept --all --lost a-minute");
    acme.until("psql $DB -Atc \"SELECT 'judged' FROM deliveries WHERE deadline_missed IS NOT NULL\"", "judged").await?;
    assert_eq!(acme.count("events WHERE type = 'job.deadline_missed' OR detail ->> 'status' = 'Rejected'"), 0);
    assert_eq!(acme.publishes("late"), 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_worker_that_outlives_a_restore_neither_fails_its_job_nor_uploads() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    let host = acme.host().await?;
    // The worker cannot rule out that the job itself delivered this file, during the time that the restore lost.
    acme.server.put("/there.csv", "delivered")?;
    let mut jobs = Vec::new();
    for key in ["there", "absent"] {
        // Block only the check of the job's own file name. A login also makes a stat request, for the folder, and blocking
        // that would block the other logins.
        let look = Gate::default();
        let mut wait = Some(Fault::Wait(look.clone()));
        acme.server.hook(move |event| {
            wait.take_if(|_| (event.when, event.action) == (When::Before, Action::Stat) && event.path.contains(key))
        });
        jobs.push((acme.create(key), look.clone()));
        look.reached().await?;
    }
    acme.ok("waybill database restored --reason snapshot");
    acme.server.forget();
    for (job, look) in &jobs {
        look.open();
        let ended = async || {
            Ok(host
                .log()
                .lines()
                .any(|line| line.contains("outcome will be recorded") && line.contains(job))
                .then_some(()))
        };
        waybill_tests::wait::until("the end of the attempt", ended).await?;
        acme.run("waybill database show").says(0, &[&format!("{job}  Running")]);
    }
    assert!(!format!("{:?}", acme.server.operations()).contains(".part"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn after_a_restore_failed_deliveries_are_listed_and_automatic_retries_wait_to_be_turned_on_again()
-> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    // This host sweeps only once, at its start, so no automatic retry has been created when the backup is made.
    acme.edit("waybill.toml", "sweeper = { every_seconds = 1 }", "sweeper = { every_seconds = 3600 }");
    let host = acme.host().await?;
    acme.ok("waybill job retry --destination acme --automatically 2 --reason drops");
    let (closed, released) = (acme.unsent("closed").await?, acme.unsent("released").await?);
    host.stop();
    acme.ok(DUMP);
    acme.edit("waybill.toml", "every_seconds = 3600", "every_seconds = 1");
    let host = acme.host().await?;
    acme.completes(2).await?;
    host.stop();
    assert!(acme.server.collect("/closed.csv") && acme.server.collect("/released.csv"));
    acme.ok(RESTORE);

    let order = "decide about: closed, released.";
    acme.run("waybill database show").says(0, &[&closed, &released, "--automatically 2", order]);
    acme.explain(&closed).says(0, &["retry may be missing", "may have reached you", "job settle"]);
    acme.run(&format!("waybill job look {closed}")).says(0, &["No file"]);
    acme.run("waybill job retry --destination acme --reason all").says(0, &["0 jobs", "waybill database show"]);
    acme.ok(&format!("waybill job settle {closed} --outcome delivered {DECIDED}"));
    acme.explain(&closed).says(0, &["Completed", "rosa recorded"]);
    let accept = "waybill database accept --all --fences-intact --lost asked";
    acme.run(&format!("{accept} --dry-run")).says(0, &["1 undelivered key", &released, "decide about: released."]);
    acme.run("waybill database show").says(0, &["new jobs wait too"]);
    acme.ok(accept);

    let _host = acme.host().await?;
    acme.run("waybill doctor").says(4, &["standing_order_held"]);
    acme.run("waybill partner show acme").says(0, &["retries are paused"]);
    acme.explain(&acme.unsent("early").await?).says(0, &["not been turned on again"]);
    acme.ok("waybill job retry --destination acme --automatically 2 --reason asked");
    // The sweep that retries this delivery would also have retried the others, if they were eligible.
    acme.unsent("new").await?;
    acme.completes(2).await?;
    assert_eq!(["closed", "released", "early", "new"].map(|key| acme.publishes(key)), [1, 1, 0, 1]);
    assert_eq!(acme.count("export_jobs WHERE replaces_job_id IS NOT NULL"), 1);
    Ok(())
}

/// `waybill database accept --standing` gives that acceptance.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn schedules_and_counters_resume_by_themselves_only_if_lossless_failovers_were_accepted_in_advance()
-> anyhow::Result<()> {
    let (acme, postgres) = SftpPartner::with_postgres(&[KEEPS]).await?;
    acme.rule("acme", &format!("{NUMBERED}\n{EVERY_TWO_SECONDS}"));
    name_by_number(&acme);
    let worker = acme.start("exec waybill serve --roles worker")?;
    worker.logs("the bundle is served").await?;
    worker.stop();
    let standby = postgres.copy().await?;
    let _postgres = postgres.restore(standby, true).await?;
    let accept = "waybill database accept --all --fences-intact --lost asked";
    acme.until("waybill database show", "would catch up").await?;
    acme.run(&format!("{accept} --dry-run"))
        .says(0, &["confirmation: 1 schedule, 1 counter", "partner resume acme --schedule often --last-run"]);
    acme.ok(DUMP);
    acme.run(&format!("{accept} --standing")).says(0, &["Continuing: 1 schedule, 1 counter", "will catch up"]);
    let host = acme.host().await?;
    acme.completes(2).await?;
    host.stop();

    // Restoring a dump is not a failover, so even `--standing` does not resume schedules and counters.
    acme.ok(RESTORE);
    acme.run(accept).says(0, &["0 jobs will be sent", "confirmation: 1 schedule, 1 counter"]);
    acme.run(&format!("{accept} --standing")).says(0, &["confirmation: 1 schedule, 1 counter"]);
    let _host = acme.host().await?;
    // The scheduler checks deadlines after schedules, so once it reports this deadline, it has had its chance to create jobs.
    acme.create(&format!("by-hand --deadline {}", in_seconds(&acme, -1)));
    acme.until("waybill doctor", "by-hand").await?.says(4, &["serial_held", "schedule_stuck"]);
    assert_eq!((acme.count("export_jobs"), acme.publishes("S001"), acme.publishes("S002")), (1, 1, 1));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn confirming_the_last_serial_number_asks_about_open_jobs_and_a_wrong_number_can_be_corrected()
-> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS, "empty = 'wait'"]).await?;
    acme.set_query("SELECT generate_series(1, :n::integer) AS n");
    acme.rule("acme", "scope = ['n']\nserial = { first = 1 }");
    name_by_number(&acme);
    let host = acme.host().await?;
    let [empty, full] = ["empty --scope n=0", "full --scope n=1"].map(|key| acme.create(key));
    acme.tells(&empty, "approve").await?.says(0, &["number is 1"]);
    acme.ok(&format!("{DUMP}; waybill job cancel {empty}"));
    acme.becomes(&full, "Completed").await?;
    host.stop();
    acme.ok(RESTORE);

    let look =
        acme.run(&format!("waybill job look {empty}")).says(0, &["do not show the key", "any delivery: S001.csv"]);
    assert!(!look.said.contains("match the job's key"));
    assert!(acme.server.collect("/S001.csv"));
    acme.run(&format!("waybill job approve {empty} --reason holiday")).says(4, &["HistoryUnknown"]);
    acme.ok(&format!("waybill job settle {full} --outcome delivered {DECIDED}"));
    let state = |options: &str| acme.run(&format!("waybill partner serial acme --reason asked --last {options}"));
    acme.run("waybill partner serial acme").says(0, &[&empty]);
    state("1").says(4, &["NumberInUse", &empty, "--renumber"]);
    state(&format!("1000 --renumber {empty}")).says(4, &["TooLong", "{serial:3}"]);
    state(&format!("10 --keep {empty}")).says(0, &["the number 11"]);
    acme.explain(&empty).says(0, &["waybill database recover"]);
    state(&format!("1 --renumber {empty}")).says(0, &["the number 2", "lowered from 10", "new number"]);
    acme.ok(&format!("waybill database accept --all --lost asked; waybill job approve {empty} --reason holiday"));
    let _host = acme.host().await?;
    acme.becomes(&empty, "Completed").await?;
    assert_eq!(["S001", "S002"].map(|name| acme.publishes(name)), [1, 1]);

    // A job that failed because of a mistyped last number loses its own number when the mistake is corrected.
    state("1").says(4, &["TooLow", "Enter 2"]);
    state("999").says(0, &["the number 1000"]);
    let failed = acme.create("failed --scope n=1");
    acme.becomes(&failed, "Failed/BuildFailed").await?;
    state("2").says(0, &["the number 3", &failed]);
    acme.becomes(&acme.retry(&failed, ""), "Completed").await?;
    assert_eq!(acme.publishes("S003"), 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn in_recovery_mode_a_failed_delivery_keeps_its_position_in_the_order_and_serial_number() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.rule("acme", NUMBERED);
    let _host = acme.host().await?;
    let job = acme.unsent("a").await?;
    acme.ok("waybill database restored --reason snapshot");
    assert_eq!(delivery_state(&acme, &job), "unknown", "the restore may have erased a retry");
    acme.run(&format!("waybill job watch {job}")).says(0, &["retry may be missing"]);
    let release = format!("waybill job give-up {job} --reason dropped");
    acme.run(&release).says(4, &["HistoryUnknown"]);
    acme.run(&format!("waybill partner serial acme --last 1 --renumber {job} --reason asked"))
        .refuses(4, "NumberInUse")
        .says(4, &["cannot be renumbered"]);
    acme.ok(&format!("waybill database accept --job {job} --lost asked; {release}"));
    acme.ok("waybill partner serial acme --last 1 --reason asked");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn ending_recovery_mode_wakes_a_job_whose_wakeup_was_already_consumed() -> anyhow::Result<()> {
    let (acme, nats) = (SftpPartner::new(&[KEEPS]).await?, NatsServer::start().await?);
    acme.use_nats(&nats);
    let host = acme.host().await?;
    acme.ok("waybill partner disable acme --reason backup");
    let job = acme.create("a");
    acme.until("psql $DB -Atc \"SELECT 'published' FROM outbox WHERE published_at IS NOT NULL\"", "published").await?;
    host.stop();
    // In the backup, the job is ready to start and its wake-up has already been published to the broker.
    acme.ok("waybill partner resume acme --reason backup");
    let upkeep = acme.start("exec waybill serve --roles upkeep")?;
    acme.until("psql $DB -Atc \"SELECT 'published' FROM outbox HAVING every(published_at IS NOT NULL)\"", "published")
        .await?;
    upkeep.stop();
    acme.ok(&format!("{DUMP}; waybill job cancel {job}"));
    let host = acme.host().await?;
    // Wake-ups are consumed in order, so this delivery shows that the earlier ones have been consumed.
    acme.delivered("b").await?;
    host.stop();
    acme.ok(RESTORE);

    let _host = acme.host().await?;
    acme.run("waybill database accept --all --lost asked").says(0, &["1 job will be sent"]);
    acme.becomes(&job, "Completed").await?;
    assert_eq!(acme.publishes("a"), 1);
    Ok(())
}
