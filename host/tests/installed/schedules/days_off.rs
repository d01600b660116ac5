//! What happens to a monthly run on a day off, and to a job that needs a day beyond the end of its calendar.

use waybill_tests::SftpPartner;
use waybill_tests::sftp_partner::KEEPS;

use super::periods::{BY_PERIOD, files, has_schedule};

const MANIFEST: &str = "partners/acme/partner.toml";
/// March has a working day after the 28th, and April has none.
const MONTHLY: &str = "[destination.calendar]\nweekend = []\ndays_off = ['03-28', '04-28', '04-29', '04-30']\n\
    [[destination.schedule]]\nname = 'monthly'\ncron = '0 6 28 * *'\n";

/// Lets time pass until this long after the start of the current year.
async fn pass_until(acme: &SftpPartner, interval: &str) -> anyhow::Result<()> {
    let left = format!("psql $DB -Atc \"SELECT date_trunc('year', now()) + '{interval}' - now()\"");
    acme.database.pass(&acme.ok(&left).stdout).await
}

/// A partner with a monthly schedule, on the first of March.
async fn in_march(more: &str) -> anyhow::Result<SftpPartner> {
    let acme = SftpPartner::with_clock(&[KEEPS]).await?;
    acme.set_query(BY_PERIOD);
    acme.rule("acme", &format!("{MONTHLY}{more}"));
    pass_until(&acme, "1 year 2 months").await?;
    Ok(acme)
}

/// The first and last day of each file's period.
fn periods(acme: &SftpPartner) -> Vec<String> {
    let days = |row: &str| row.split(',').map(|time| &time[5..10]).collect::<Vec<_>>().join(" to ");
    let mut all: Vec<_> = files(acme).iter().map(|file| days(file.lines().nth(1).unwrap())).collect();
    all.sort();
    all
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_monthly_run_or_expected_file_moves_to_a_working_day_of_its_month() -> anyhow::Result<()> {
    let acme = in_march("[destination.expected]\ncron = '0 12 28 * *'").await?;
    let _host = acme.host().await?;
    let schedule = has_schedule(&acme, "monthly").await?[0].clone();
    let year = &schedule["next_runs"][0].as_str().unwrap()[..4];
    let planned = |day| acme.run(&format!("waybill status {year}-{day} --json")).json()["days"][0]["files"].clone();
    let counts = ["03-28", "03-29", "04-27", "04-28"].map(|day| planned(day).as_array().unwrap().len());
    assert_eq!(counts, [0, 2, 2, 0]);

    pass_until(&acme, "4 months").await?;
    acme.completes(2).await?;
    assert_eq!(periods(&acme), ["02-28 to 03-29", "03-29 to 04-27"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_monthly_run_that_was_skipped_before_the_upgrade_is_not_made_up() -> anyhow::Result<()> {
    let acme = in_march("").await?;
    acme.host().await?.stop();
    pass_until(&acme, "3 months").await?;
    acme.ok("psql $DB -c 'UPDATE _sqlx_migrations SET installed_on = now() WHERE version > 128'");
    pass_until(&acme, "4 months").await?;

    let _host = acme.host().await?;
    acme.until("waybill job list --status completed --json", "-04-27T06").await?;
    assert_eq!((periods(&acme), acme.count("export_jobs")), (vec!["02-28 to 04-27".to_owned()], 1));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_job_that_needs_a_working_day_beyond_its_calendar_waits_for_a_longer_one() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.frequent_checks();
    acme.edit("waybill.toml", "worker = {", "worker = { max_attempts = 1,");
    acme.edit(MANIFEST, "{key}.csv", "{key}-{period_end+0wd}.csv");
    acme.edit(MANIFEST, "\"csv\"", "'template'");
    let template = "{{ rows | count }} {{ period_start | add_working_days(1) | date(\"%Y-%m-%d\") }}";
    acme.edit(MANIFEST, "[options]", &format!("[options]\nformat = 'text'\ntemplate = '''{template}'''"));
    acme.rule("acme", "scope = ['period_start', 'period_end']\n[destination.calendar]\nfile = 'days-off.txt'");
    acme.ok("echo 2020-12-25 >partners/acme/days-off.txt");
    let _host = acme.host().await?;
    let create = |key, start, end| acme.create(&format!("{key} --scope period_start={start} --scope period_end={end}"));

    let waiting = [create("content", "2020-12-31", "2020-12-31"), create("name", "2020-12-30", "2021-01-01")];
    for job in &waiting {
        acme.tells(job, "calendar ends with 2020").await?.says(0, &["Queued"]);
    }
    acme.until("waybill status", "calendar ends with 2020").await?.says(4, &["Add the"]);
    acme.becomes(&create("within", "2020-12-30", "2020-12-31"), "Completed").await?;
    assert_eq!(acme.server.names_in("/"), ["within-20201231.csv"]);
    assert_eq!(acme.count("export_attempt_events WHERE kind = 'Claimed'"), 3);

    acme.ok("echo 2021-01-01 >>partners/acme/days-off.txt");
    acme.completes(3).await?;
    assert!(String::from_utf8(acme.server.read("/content-20201231.csv").unwrap())?.contains("2021-01-04"));
    assert!(acme.server.read("/name-20210104.csv").is_some());
    acme.run("waybill doctor").omits(&["PROBLEM calendar_ended"]);

    // Days that repeat every year never run out.
    acme.ok("echo 01-01 >partners/acme/days-off.txt");
    acme.becomes(&create("later", "2040-12-31", "2040-12-31"), "Completed").await
}
