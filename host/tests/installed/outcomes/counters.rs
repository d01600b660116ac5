//! Serial number counters that wrap around or reset with each period, and counters that run out.

use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::sftp_server::{Action, Fault, When};
use waybill_tests::{ApiHost, Process, SftpPartner, wait};

const MANIFEST: &str = "partners/acme/partner.toml";
const DESTINATIONS: &str = "partners/acme/destinations.toml";

async fn numbered(name: &str, serial: &str) -> anyhow::Result<SftpPartner> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    acme.rule("acme", &format!("scope = []\nserial = {serial}"));
    acme.edit(MANIFEST, "name = \"{key}", &format!("name = \"{name}"));
    Ok(acme)
}

/// Changes the destination, and starts a host that serves the change.
async fn changed(acme: &SftpPartner, host: Process, old: &str, new: &str) -> anyhow::Result<Process> {
    host.stop();
    acme.edit(DESTINATIONS, old, new);
    acme.serve(&["acme"]).await
}

/// Creates a job as if at this time, so that the test need not wait for midnight.
fn created_at(acme: &SftpPartner, key: &str, time: &str) -> String {
    acme.ok("waybill partner disable acme --reason clock");
    let job = acme.create(key);
    let moved = format!("UPDATE export_jobs SET created_at = '{time}' WHERE id = '{job}'");
    acme.ok(&format!("psql $DB -v ON_ERROR_STOP=1 -c 'SET session_replication_role = replica' -c \"{moved}\""));
    // The command ends with 4 while the counter still awaits confirmation after a restore.
    acme.run("waybill partner resume acme --reason clock");
    acme.ok("waybill partner list --tenant main").omits(&["disabled"]);
    job
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_counter_resets_by_the_date_in_the_name_and_each_date_needs_confirmation_after_a_restore()
-> anyhow::Result<()> {
    let acme = numbered("N{date}.{serial:1}", "{ first = 1, last = 3, reset = 'daily' }").await?;
    acme.edit(DESTINATIONS, "\nuser =", "\ntime_zone = 'Asia/Tokyo'\nuser =");
    acme.edit(MANIFEST, "{date}", "{date:%Y%m}");
    acme.run("waybill partner show acme").says(4, &["{date} or {key}", "names_reused"]);
    acme.edit(MANIFEST, "{date:%Y%m}", "{date}");
    let host = acme.host().await?;
    let serial = |options: &str| acme.run(&format!("waybill partner serial acme {options}"));

    // Midnight in Tokyo is at 15:00 UTC. The third job is dated before the second.
    let (late, early) = ("2026-03-01 14:59:59Z", "2026-03-01 15:00:00Z");
    for (key, time) in [("a", late), ("b", early), ("c", late)] {
        acme.becomes(&created_at(&acme, key, time), "Completed").await?;
    }
    acme.server.once(When::Before, Action::Write, Fault::Cut);
    let dropped = created_at(&acme, "dropped", late);
    acme.becomes(&dropped, "Failed/NotDelivered").await?;
    acme.run(&format!("waybill job give-up {dropped} --reason dropped")).says(0, &["3, goes to"]);
    acme.becomes(&created_at(&acme, "d", late), "Completed").await?;

    // A daily counter does not wrap around within a day.
    let fourth = created_at(&acme, "e", late);
    acme.becomes(&fourth, "Failed/BuildFailed").await?;
    acme.explain(&fourth).says(0, &["left for a job of 2026-03-01"]);
    serial("--date 2026-03-01").says(0, &["No number"]);
    let host = changed(&acme, host, "last = 3", "last = 9").await?;
    acme.becomes(&acme.retry(&fourth, ""), "Completed").await?;

    acme.ok("waybill database restored --reason snapshot; waybill database accept --all --lost asked");
    let waiting = created_at(&acme, "f", early);
    serial("--last 8 --reason asked").says(0, &["Held:", "2026-03-02"]);
    acme.explain(&waiting).says(0, &["waybill partner serial"]);
    serial("--last 0 --date 2026-03-02 --reason asked").says(4, &["TooLow", "Enter 1 "]);
    serial("--last 5 --date 2.3.2026 --reason asked").says(2, &["2026-12-01"]);
    serial("--last 5 --date 2026-03-02 --reason asked").says(0, &["Counting:", "2026-03-02", "number 6."]);
    acme.becomes(&waiting, "Completed").await?;

    // After a change to a longer period, or to no period, the counter continues from the highest number used in that time.
    let host = changed(&acme, host, "'daily'", "'monthly'").await?;
    acme.becomes(&created_at(&acme, "g", late), "Completed").await?;
    serial("--date 2026-04-30").says(0, &["April 2026", "number 1."]);
    let _host = changed(&acme, host, ", reset = 'monthly'", "").await?;
    serial("").says(0, &["number 9.", "After 9"]);
    let names = ["01.1", "01.2", "01.3", "01.4", "01.7", "02.1", "02.6"].map(|end| format!("N202603{end}.csv"));
    assert_eq!(acme.server.names_in("/"), names);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_counter_that_runs_out_is_reported_and_continues_once_a_reset_is_configured() -> anyhow::Result<()> {
    wait::clear_of_new_year().await;
    let acme = numbered("N{date:%Y}.{serial:3}", "{ first = 1 }").await?;
    let host = acme.host().await?;
    acme.run("waybill doctor").omits(&["PROBLEM serial_runs_out"]);
    acme.ok("waybill partner serial acme --last 998 --reason moved");
    acme.run("waybill doctor").says(4, &["serial_runs_out", " 1 number", "to 999", "last = 999"]);
    acme.delivered("a").await?;
    let stuck = acme.create("b");
    acme.becomes(&stuck, "Failed/BuildFailed").await?;
    acme.run("waybill partner serial acme").says(0, &["to 999"]);

    let _host = changed(&acme, host, "first = 1", "first = 1, reset = 'yearly'").await?;
    acme.becomes(&acme.retry(&stuck, ""), "Completed").await?;
    acme.delivered("c").await?;
    let numbers = acme.server.names_in("/").into_iter().map(|name| name.chars().skip(6).collect::<String>());
    assert_eq!(numbers.collect::<Vec<_>>(), ["001.csv", "002.csv", "999.csv"]);
    acme.run("waybill doctor").omits(&["PROBLEM serial_runs_out"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn after_a_counter_wraps_around_a_job_waits_until_its_file_name_is_free() -> anyhow::Result<()> {
    let acme = numbered("N{serial:1}", "{ first = 1, last = 10 }").await?;
    acme.run("waybill partner show acme").says(4, &["number 10", "{serial:1}"]);
    acme.edit(DESTINATIONS, "last = 10", "last = 3");
    acme.run("waybill partner show acme").says(4, &["names_reused = true"]);
    acme.edit(MANIFEST, "[contract]", "[contract]\nnames_reused = true");
    let acme = ApiHost::of(acme, "").await?;
    for key in ["a", "b", "c"] {
        acme.delivered(key).await?;
    }
    let [canceled, next] = ["d", "e"].map(|key| acme.create(key));
    acme.tells(&canceled, "previous file \"N1.csv\"").await?;
    acme.ok(&format!("waybill job cancel {canceled}"));
    acme.tells(&next, "previous file \"N1.csv\"").await?;
    assert!(acme.server.collect("/N1.csv"));
    acme.becomes(&next, "Completed").await?;
    assert_eq!(["N1", "N2", "N3"].map(|name| acme.publishes(name)), [2, 1, 1]);

    let state = |options: &str| acme.run(&format!("waybill partner serial acme --reason asked --last {options}"));
    state("4").says(4, &["`last`, 3"]);
    state("0").says(4, &["TooLow", "--started-again"]);
    state("2 --date 2026-03-01").says(2, &["no `reset`"]);
    state("3").says(0, &["number 1."]);
    let form = "known=%7B%22destination%22:%22acme%22%7D&last=0&started_again=on&reason=asked";
    acme.admin
        .send("POST", "/actions/destination.state_serial", form, &["Idempotency-Key: again"])
        .is(200, &["number 1."]);
    state("1").says(0, &["number 2."]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_acknowledgment_is_matched_to_the_file_that_reuses_the_serial_number_of_a_refused_one() -> anyhow::Result<()>
{
    let answers = "acknowledgment = { name = '{final}.ack', accept = '^OK', refuse = '^NO', period_seconds = 600 }";
    let acme = SftpPartner::new(&[KEEPS, answers]).await?;
    acme.rule("acme", "scope = []\nserial = { first = 1 }");
    acme.edit(MANIFEST, "name = \"{key}", "name = \"{serial}");
    let _host = acme.host().await?;
    for (key, name) in [("a", "/1.csv"), ("b", "/2.csv")] {
        acme.delivered(key).await?;
        acme.server.put(&format!("{name}.ack"), "NO")?;
        acme.until(&format!("waybill job look {key}; waybill status"), &format!("Refused: acme, {key}")).await?;
    }
    acme.explain("a").omits(&["partner serial"]);
    acme.explain("b").says(0, &["remove this file and their answer", "partner serial acme --last 1"]);
    acme.ok("waybill job give-up a --reason corrected; waybill job give-up b --reason corrected");

    // Removing the refused files and their acknowledgments must not count as new evidence.
    assert!(["/1.csv", "/1.csv.ack", "/2.csv", "/2.csv.ack"].iter().all(|name| acme.server.collect(name)));
    acme.run("waybill job look a");
    acme.ok("waybill partner serial acme --last 1 --reason gap");
    acme.delivered("c").await?;
    acme.server.put("/2.csv.ack", "OK")?;
    acme.until("waybill job look c; waybill job explain c", "accepted").await?;
    acme.ok("waybill doctor snooze database_settings --for 1d --reason tests");
    acme.run("waybill status").says(0, &["Nothing needs attention"]);
    assert_eq!((acme.publishes("2"), acme.count("events WHERE type = 'job.contradicted'")), (2, 2));
    Ok(())
}
