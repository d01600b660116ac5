//! Periods have no gaps or overlaps when a schedule is changed and also merged with another, restored, or served by an older
//! bundle.

use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::{Process, SftpPartner};

use super::periods::{
    BY_PERIOD, DESTINATIONS, OFTEN, assert_one_chain, files, has_schedule, more_files, schedules_with,
};

const NEVER_AGAIN: &str = "[[destination.schedule]]\nname = 'rare'\ncron = '0 0 29 2 *'\n";
const RESTORE: &str = "psql -q -v ON_ERROR_STOP=1 $DB -f dump.sql";

async fn scheduled() -> anyhow::Result<(SftpPartner, Process)> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.set_query(BY_PERIOD);
    acme.rule("acme", OFTEN);
    let host = acme.host().await?;
    more_files(&acme, 1).await.map(|()| (acme, host))
}

/// Changes `destinations.toml`, and waits until the database has this schedule.
async fn change(acme: &SftpPartner, old: &str, new: &str, name: &str) -> anyhow::Result<()> {
    acme.edit(DESTINATIONS, old, new);
    has_schedule(acme, name).await.map(drop)
}

/// The end of the latest period that the partner has, once nothing is under way.
async fn partners_last(acme: &SftpPartner) -> anyhow::Result<String> {
    acme.until("waybill job list --status queued --status running --status delivering --json", "[]").await?;
    Ok(files(acme).iter().map(|file| file.trim_end().rsplit(',').next().unwrap().to_owned()).max().unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn sch_02_the_gap_between_two_merged_schedules_is_an_open_period() -> anyhow::Result<()> {
    let (acme, _host) = scheduled().await?;
    change(&acme, OFTEN, NEVER_AGAIN, "rare").await?;
    // A new schedule's first period begins at most one step before it is added, and the gap must be longer than that.
    tokio::time::sleep(std::time::Duration::from_secs(3)).await;
    let both = format!("{NEVER_AGAIN}{OFTEN}");
    change(&acme, NEVER_AGAIN, &both, "often").await?;
    acme.ok("waybill partner resume acme --schedule often --allow-overlap --reason test");
    more_files(&acme, 1).await?;
    change(&acme, &both, &NEVER_AGAIN.replace("rare", "joined"), "joined").await?;

    let listed = has_schedule(&acme, "joined").await?;
    let gap = &listed[0]["open_periods"][0];
    assert!(gap["why"].as_str().is_some_and(|why| why.contains("joined")), "{listed}");
    assert_one_chain(&acme, &[gap]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn after_a_restore_a_last_run_time_that_does_not_fit_the_changed_schedule_is_not_rounded_down()
-> anyhow::Result<()> {
    let (acme, host) = scheduled().await?;
    acme.ok("pg_dump --clean $DB >dump.sql");
    more_files(&acme, 3).await?;
    change(&acme, OFTEN, NEVER_AGAIN, "rare").await?;
    let last = partners_last(&acme).await?;
    host.stop();
    acme.ok(RESTORE);
    let _host = acme.host().await?;

    let resume = format!("waybill partner resume acme --schedule rare --last-run {last} --reason asked");
    acme.run(&resume).says(4, &["NotARun", "--exactly"]);
    acme.run(&format!("{resume} --exactly")).says(0, &[&last]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_schedule_that_the_backup_lacks_waits_although_the_loss_was_accepted_first() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.set_query(BY_PERIOD);
    acme.host().await?.stop();
    acme.ok("pg_dump --clean $DB >dump.sql");
    acme.rule("acme", OFTEN);
    let host = acme.host().await?;
    more_files(&acme, 1).await?;
    change(&acme, OFTEN, NEVER_AGAIN, "rare").await?;
    let last = partners_last(&acme).await?;
    host.stop();
    acme.edit(DESTINATIONS, NEVER_AGAIN, OFTEN);
    acme.ok(&format!("{RESTORE}; waybill database accept --all --lost asked"));

    let _host = acme.host().await?;
    acme.run("waybill partner show acme").says(0, &["--last-run"]);
    acme.ok(&format!("waybill partner resume acme --schedule often --last-run {last} --reason asked"));
    more_files(&acme, 1).await?;
    change(&acme, OFTEN, NEVER_AGAIN, "rare").await?;
    assert_one_chain(&acme, &[]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_schedule_that_only_an_older_bundle_brings_back_waits_for_a_person() -> anyhow::Result<()> {
    let (acme, host) = scheduled().await?;
    acme.ok("cp -r partners older");
    change(&acme, OFTEN, &format!("{NEVER_AGAIN}scope = {{ region = 'emea' }}\n"), "rare").await?;
    partners_last(&acme).await?;
    host.stop();
    let delivered = files(&acme).len();

    let _older = acme.start("WAYBILL_PARTNERS=older exec waybill serve")?;
    acme.until("waybill partner show acme", "--last-run").await?;
    // Its runs are due by now, and get no jobs.
    schedules_with(&acme, "acme", "\"due\"").await?;
    assert_eq!((acme.count("export_jobs"), files(&acme).len()), (delivered, delivered));
    Ok(())
}
