//! `waybill status` is not green while the partner lacks something, even if no delivery has failed.

use waybill_tests::installation::ROWS;
use waybill_tests::sftp_partner::{ANSWERS, KEEPS};
use waybill_tests::{ApiHost, Process, SftpPartner};

use super::{DESTINATIONS, MANIFEST, add, dump_while_stopped, edited, next_file, payments, sql, with_margin};
use crate::answers::{BY_FILE, read_answers};
use crate::database::recoveries::{recover, restore};

pub(super) const GREEN: &str = "Nothing needs attention";
/// Without this, the status reports that the tests' database runs without fsync.
const SNOOZE_FSYNC: &str = "waybill doctor snooze database_settings --for 1d --reason tests";

pub(super) fn quiet(acme: SftpPartner) -> SftpPartner {
    acme.frequent_checks();
    acme.ok(SNOOZE_FSYNC);
    acme
}

/// Lets time pass in the database, and returns a new host, whose own clock has stayed behind.
pub(super) async fn after(acme: &SftpPartner, host: Process, interval: &str) -> anyhow::Result<Process> {
    host.stop();
    acme.database.pass(interval).await?;
    let host = acme.serve(&["acme"]).await?;
    acme.until("waybill doctor", "clock differs").await?;
    acme.ok(&format!("{SNOOZE_FSYNC}; waybill doctor snooze clock --for 1d --reason tests"));
    Ok(host)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn prb_02_a_growing_backlog_rows_without_a_job_and_a_disabled_partner_need_a_person() -> anyhow::Result<()> {
    let acme = quiet(with_margin("once", "max_rows = 1", "").await?);
    let host = acme.host().await?;
    assert_eq!(next_file(&acme, "a").await?, [1]);
    acme.until("waybill status", GREEN).await?;
    add(&acme, 3);
    add(&acme, 4);
    assert_eq!(next_file(&acme, "b").await?, [2]);
    acme.run("waybill status").says(4, &["Backlog: acme", "max_rows"]);
    assert_eq!(next_file(&acme, "c").await?, [3]);
    acme.until("waybill status", GREEN).await?;

    let _host = after(&acme, host, "3 days").await?;
    acme.run("waybill status").says(4, &["Rows owed: acme"]);
    acme.ok("waybill partner disable acme --reason maintenance");
    acme.run("waybill status").says(4, &["Disabled: acme"]).omits(&["Rows owed"]);
    acme.ok("waybill doctor snooze disabled_owes --for 1d --reason maintenance");
    acme.until("waybill status", GREEN).await?;
    acme.ok("waybill partner resume acme --reason over");
    assert_eq!(next_file(&acme, "d").await?, [4]);
    acme.until("waybill status", GREEN).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_snoozed_backlog_is_reported_again_when_more_rows_join_it() -> anyhow::Result<()> {
    let acme = quiet(with_margin("once", "max_rows = 1", "").await?);
    let _host = acme.host().await?;
    acme.delivered("a").await?;
    for (row, key) in [(3, "b"), (4, "c")] {
        add(&acme, row);
        acme.delivered(key).await?;
        acme.until("waybill status", "Backlog: acme").await?;
        acme.ok("waybill doctor snooze rows_backlog --for 30d --reason known");
        acme.until("waybill status", GREEN).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn prb_02_a_lost_schedule_and_an_answer_that_never_comes_still_need_a_person_after_a_year() -> anyhow::Result<()>
{
    const SCHEDULE: &str = "[[destination.schedule]]\nname = 'yearly'\ncron = '0 0 1 1 *'";
    waybill_tests::wait::clear_of_new_year().await;
    let acme = quiet(with_margin("once", "", SCHEDULE).await?);
    read_answers(&acme, "builtin = 'csv'\nname = 'out/*'", BY_FILE)?;
    let host = acme.host().await?;
    acme.ok("waybill answer fetch acme --wait");
    acme.delivered("a").await?;
    add(&acme, 3);
    acme.delivered("b").await?;
    let host = edited(&acme, host, SCHEDULE, "").await?;

    let _host = after(&acme, host, "406 days").await?;
    let status = acme.until("waybill status", "deliveries: b, a.").await?;
    status.says(4, &["acme, yearly", "was removed"]);
    acme.ok("waybill job give-up --destination acme --schedule yearly --reason 'no longer wanted'");
    for key in ["a", "b"] {
        acme.ok(&format!("waybill answer add --job {key} --result accepted --reason phoned"));
    }
    acme.until("waybill status", GREEN).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn prb_02_exports_that_are_skipped_as_too_small_need_a_person_after_a_week() -> anyhow::Result<()> {
    for send in ["once", "all"] {
        let acme = quiet(with_margin(send, "", "").await?);
        acme.edit(MANIFEST, "[contract]", "[contract]\nmin_rows = 3\nsmall = 'skip'");
        let host = acme.host().await?;
        acme.becomes(&acme.create("a"), "Rejected").await?;
        acme.until("waybill status", GREEN).await?;
        let _host = after(&acme, host, "8 days").await?;
        acme.becomes(&acme.create("b"), "Rejected").await?;
        acme.run("waybill status").says(4, &["Backlog: acme", "too small"]).omits(&["Rows owed"]);
        add(&acme, 3);
        assert_eq!(next_file(&acme, "c").await?, [1, 2, 3]);
        acme.until("waybill status", GREEN).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn prb_02_a_balance_that_cannot_run_needs_a_person() -> anyhow::Result<()> {
    let acme = quiet(payments(&[KEEPS], "once", "scope = ['period_start']\nbalance = '90d'").await?);
    let bounds = "WHERE at >= greatest(:period_start::timestamptz, :delivered_until::timestamptz) ORDER BY id";
    acme.edit(DESTINATIONS, "ORDER BY id", bounds);
    let host = acme.host().await?;
    acme.becomes(&acme.create("a --scope period_start=2020-01-01T00:00:00Z"), "Completed").await?;
    acme.ok("waybill partner balance acme");
    acme.run("waybill status").says(4, &["Not balanced: acme", "Remove one of the two"]);
    acme.ok("waybill doctor snooze balance_failed --for 300d --reason 'no row is ever late'");
    let _host = edited(&acme, host, "balance =", "keep_rows = '400d'\nbalance =").await?;
    acme.until("waybill status", GREEN).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_tenant_learns_of_its_refused_settings_and_of_jobs_that_wait_for_its_ledger() -> anyhow::Result<()> {
    let acme = ApiHost::of(quiet(payments(&[KEEPS], "once", "").await?), "").await?;
    acme.delivered("a").await?;
    let tenant = acme.admin.get("/v1/tenants").at("/0/tenant");
    let own = acme.client(&format!("own --role operator --tenant {tenant}"));
    acme.ok(&format!("waybill partner add birch-bank --tenant birch --to . {ROWS} --no-check"));
    acme.until("waybill partner list --tenant birch", "birch-bank").await?;
    let other = acme.client("other --role operator --tenant birch");

    acme.edit(DESTINATIONS, "row_key = ['id']", "row_kye = ['id']");
    acme.until("waybill status", "row_kye").await?;
    let findings = own.get("/v1/attention").is(200, &["acme: the new settings"]);
    assert!(!findings.text.contains("row_kye"), "{}", findings.text);
    other.get("/v1/attention").is(200, &["\"findings\":[]"]);
    let as_tenant = |command: &str| acme.run(&format!("{} {command}", own.environment()));
    as_tenant("waybill partner list").says(0, &["refused"]).omits(&["ready", "row_kye"]);
    as_tenant("waybill status").says(4, &["Pass this on"]).omits(&["waybill doctor"]);
    acme.run(&format!("waybill status --tenant {tenant} --destination acme")).says(4, &["row_kye", "waybill doctor"]);
    let of_birch = acme.run("waybill status --tenant birch --destination birch-bank").stdout;
    assert!(of_birch.contains("Last 30 days") && !of_birch.contains("row_kye"), "{of_birch}");

    acme.edit(DESTINATIONS, "row_kye = ['id']", "row_key = ['id', 'amount']");
    acme.until("waybill partner list", "needs attention").await?;
    assert_eq!(own.get("/v1/destinations").at("/0/stands"), "needs attention");
    let status = as_tenant("waybill status").says(4, &["    waybill partner show"]).stdout;
    let step = status.lines().find(|line| line.starts_with("    waybill partner show")).unwrap();
    as_tenant(step).says(0, &["needs attention"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn prb_02_a_changed_amount_needs_attention_even_when_its_row_is_older_than_the_range_of_the_balance()
-> anyhow::Result<()> {
    let acme = quiet(with_margin("once", "amount = 'amount'", "balance = '30d'").await?);
    let host = acme.host().await?;
    acme.delivered("a").await?;
    sql(&acme, "UPDATE source.payments SET amount = 99 WHERE id = 1");
    acme.run("waybill partner balance acme").says(0, &["2 delivered", "waybill doctor"]);

    let _host = after(&acme, host, "40 days").await?;
    acme.run("waybill partner balance acme").says(0, &["0 delivered", "--back"]);
    acme.run("waybill status").says(4, &["Not balanced: acme, changed rows"]);
    acme.ok("waybill doctor snooze balance_failed --reason 'it was only corrected'");
    assert!(acme.run("waybill doctor").stdout.contains("by rosa, permanently"));
    acme.until("waybill status", GREEN).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn prb_02_a_refused_file_still_needs_a_person_after_it_is_settled_as_delivered() -> anyhow::Result<()> {
    let acme = quiet(payments(&[], "once", "").await?);
    let _host = acme.host().await?;
    acme.collects("a.csv");
    acme.becomes(&acme.create("a"), "OutcomeUnknown").await?;
    acme.ok("waybill answer add --job a --result refused --reason phoned");
    acme.until("waybill job explain a", "settle the job as not delivered").await?;
    acme.ok("waybill job settle a --outcome delivered --evidence 'their log' --reason 'they got it'");
    acme.run("waybill status").says(4, &["Refused: acme"]);
    acme.ok("waybill job retry a --reason corrected");
    assert_eq!(next_file(&acme, "b").await?, [1, 2]);
    acme.until("waybill status", GREEN).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn rows_that_a_balance_found_for_the_next_file_can_be_written_off_after_retiring() -> anyhow::Result<()> {
    let acme = quiet(payments(&[KEEPS], "changes", "").await?);
    let _host = acme.host().await?;
    acme.delivered("a").await?;
    acme.until("waybill doctor", "deletions_unsent").await?;
    add(&acme, 3);
    acme.ok("waybill partner balance acme; waybill partner retire acme --reason ended");
    acme.run("waybill status").says(4, &["Retired, not finished"]);
    let advice = acme.ok("waybill partner retire acme --dry-run").stdout;
    acme.run(&advice.split('`').find(|part| part.contains("--write-off")).unwrap().replace("WHY", "ended"))
        .says(0, &["WrittenOff", " 1 row"]);
    acme.until("waybill status", GREEN).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn prb_01_a_job_that_a_restore_has_lost_needs_a_person_until_it_is_created_again() -> anyhow::Result<()> {
    let acme = quiet(SftpPartner::new(&[KEEPS]).await?);
    let host = dump_while_stopped(&acme, acme.host().await?).await?;
    for key in ["wanted", "unwanted"] {
        acme.create(&format!("{key} --not-before 2099-01-01T00:00:00Z"));
    }
    acme.ok("waybill job give-up unwanted --reason 'paid by hand'");
    acme.until("cat data/journal-*/*.jsonl", "paid by hand").await?;
    host.stop();

    let _host = restore(&acme).await?;
    recover(&acme).says(0, &["wanted"]);
    acme.run("waybill status").says(4, &["Lost in a restore: acme", ": wanted."]);
    acme.delivered("wanted").await?;
    acme.until("waybill status", GREEN).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_unclear_acknowledgment_still_needs_a_person_after_its_last_check() -> anyhow::Result<()> {
    let acme = quiet(SftpPartner::with_clock(&[KEEPS, &ANSWERS.replace("{final}.ack", "status-*.txt")]).await?);
    let host = acme.host().await?;
    acme.delivered("a").await?;
    acme.server.put("/status-1.txt", "NO ALDER-000001")?;
    acme.until("waybill status", "Unclear answer").await?;
    let host = after(&acme, host, "1 day").await?;
    acme.until("psql $DB -Atc \"SELECT 'ended' FROM looks HAVING every(ended_at IS NOT NULL)\"", "ended").await?;

    let _host = after(&acme, host, "40 days").await?;
    acme.run("waybill status").says(4, &["Unclear answer: acme, earlier files", "status-1.txt"]);
    acme.ok("waybill doctor snooze unclear_answer --for 100y --reason 'it was about a test'");
    acme.until("waybill status", GREEN).await.map(drop)
}
