//! A second schedule that would send the rows of the first one again.

use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::{ApiHost, SftpPartner};

use super::periods::{BY_PERIOD, DESTINATIONS, files, has_schedule};

const MORNING: &str = "[[destination.schedule]]\nname = 'morning'\ncron = '0 6 * * *'\n";
const EVENING: &str = "[[destination.schedule]]\nname = 'evening'\ncron = '0 18 * * *'\n";
const ALLOW: &str = "waybill partner resume acme --schedule evening --allow-overlap --reason 'they want both'";

/// A partner with both schedules, at noon.
async fn with_both() -> anyhow::Result<SftpPartner> {
    let acme = SftpPartner::with_clock(&[KEEPS]).await?;
    acme.frequent_checks();
    let until_noon = acme.ok("psql $DB -Atc \"SELECT date_trunc('day', now()) + '36 h' - now()\"").stdout;
    acme.database.pass(&until_noon).await?;
    acme.rule("acme", &format!("{MORNING}{EVENING}"));
    Ok(acme)
}

fn evening_files(acme: &SftpPartner) -> usize {
    files(acme).iter().filter(|file| file.contains("T18:00")).count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_second_schedule_for_the_same_rows_waits_for_a_confirmation_and_then_catches_up() -> anyhow::Result<()> {
    let acme = with_both().await?;
    acme.set_query(BY_PERIOD);
    let acme = ApiHost::of(acme, "").await?;
    has_schedule(&acme, "evening").await?;
    acme.database.pass("2 days").await?;
    acme.completes(2).await?;
    assert_eq!((acme.count("export_jobs"), evening_files(&acme)), (2, 0));
    acme.until("waybill status", "evening waits").await?.says(4, &["Keep one schedule"]);
    acme.run("waybill doctor").says(4, &["--allow-overlap"]).omits(&["PROBLEM schedule_overdue"]);
    acme.admin.get("/partners/acme?tab=schedule").is(200, &["Send the rows twice"]);
    acme.run("waybill partner run acme --schedule evening").says(4, &["--allow-overlap"]);
    assert!(acme.run("waybill partner resume acme").said.contains("Still waiting: the schedule evening"));
    acme.run(&ALLOW.replace("evening", "morning")).refuses(4, "NotWaiting");

    acme.ok(ALLOW);
    acme.completes(4).await?;
    assert_eq!(evening_files(&acme), 2);
    acme.run("waybill audit --target acme").says(0, &["schedule.allow_overlap", "they want both"]);

    // The confirmation is about the schedule's periods, whatever it is called.
    acme.edit(DESTINATIONS, "'evening'", "'late'");
    has_schedule(&acme, "late").await?;
    acme.database.pass("1 day").await?;
    acme.completes(6).await?;
    acme.run("waybill doctor").omits(&["PROBLEM schedules_overlap", "twice"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn schedules_that_overlapped_before_the_upgrade_keep_running_and_need_attention() -> anyhow::Result<()> {
    let acme = with_both().await?;
    acme.set_query(BY_PERIOD);
    acme.host().await?.stop();
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../migrations/0131_schedule_defaults.sql");
    let migration = std::fs::read_to_string(file)?;
    let marking = migration.split(";\n").find(|statement| statement.contains("UPDATE schedules")).unwrap();
    // A later migration has renamed the column.
    std::fs::write(acme.path("marking.sql"), marking.replace("in_force_since", "active_since"))?;
    acme.ok("psql -v ON_ERROR_STOP=1 $DB -f marking.sql");

    let _host = acme.host().await?;
    acme.database.pass("1 day").await?;
    acme.completes(2).await?;
    assert_eq!(evening_files(&acme), 1);
    acme.run("waybill doctor").says(4, &["PROBLEM schedules_overlap", "--allow-overlap"]);
    acme.ok(ALLOW);
    acme.run("waybill doctor").omits(&["PROBLEM schedules_overlap"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_schedule_that_has_waited_continues_where_the_removed_one_ended() -> anyhow::Result<()> {
    let acme = with_both().await?;
    let host = acme.host().await?;
    acme.database.pass("1 day").await?;
    acme.completes(2).await?;
    acme.set_query(BY_PERIOD);
    acme.until("waybill doctor", "evening waits").await?;
    acme.database.pass("2 days").await?;
    acme.completes(4).await?;

    acme.edit(DESTINATIONS, MORNING, "");
    host.logs("schedule.morning.cron removed").await?;
    acme.database.pass("1 day").await?;
    acme.completes(5).await?;
    let last = files(&acme).into_iter().find(|file| file.contains("T18:00")).unwrap();
    assert!(last.contains("T06:00") && acme.count("export_jobs") == 5, "{last}");
    Ok(())
}
