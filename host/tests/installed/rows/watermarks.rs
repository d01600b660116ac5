//! A watermark hides no row in silence, and dropping it sends none twice.

use waybill_tests::{Process, SftpPartner, wait};

use super::status::{GREEN, after, quiet};
use super::{DESTINATIONS, add, edited, ids, next_file, sql, with_margin};

const WATERMARK: &str = "at >= :delivered_until::timestamptz - interval '1 day' AND ";

/// The rows 1 and 2 were sent and purged, and the query has since lost its watermark. The job `c` waits, with the new row 3.
async fn without_watermark_after_a_purge() -> anyhow::Result<(SftpPartner, Process, String)> {
    let acme = with_margin("once", "", "keep_rows = '10d'").await?;
    let host = acme.host().await?;
    acme.delivered("a").await?;
    acme.database.pass("30 days").await?;
    acme.delivered("b").await?;
    acme.run("waybill purge --admin-url $DB").says(0, &["history of 2 rows"]);
    let host = edited(&acme, host, WATERMARK, "").await?;
    add(&acme, 3);
    let job = acme.create("c");
    acme.until("waybill status", "Jobs wait: acme").await?;
    acme.ok("waybill partner show acme").says(0, &["lost its watermark"]);
    assert_eq!(acme.publishes("c"), 0);
    Ok((acme, host, job))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn jobs_wait_if_a_query_loses_its_watermark_after_a_purge() -> anyhow::Result<()> {
    let (acme, _host, job) = without_watermark_after_a_purge().await?;
    acme.run("waybill partner resume acme --answer yes --reason 'they have them'").says(0, &["row skip"]);
    acme.ok("printf '1\n2\n' >old; waybill row skip acme --keys old --reason sent");
    acme.ok("waybill partner resume acme --rows-complete --reason skipped");
    acme.becomes(&job, "Completed").await?;
    assert_eq!(ids(&acme, "c"), [3]);

    // A purge keeps the keys that the query still returns, and nobody is asked again.
    acme.database.pass("30 days").await?;
    assert_eq!(next_file(&acme, "d").await?, [0; 0]);
    acme.ok("waybill purge --admin-url $DB");
    assert_eq!(next_file(&acme, "e").await?, [0; 0]);
    acme.ok("waybill partner balance acme").omits(&["not fully checked"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn putting_the_watermark_back_ends_the_wait_and_a_balance_has_made_no_purged_row_due() -> anyhow::Result<()> {
    let (acme, host, job) = without_watermark_after_a_purge().await?;
    acme.run("waybill partner balance acme").says(4, &["lost its watermark"]);
    let _host = edited(&acme, host, "WHERE ", &format!("WHERE {WATERMARK}")).await?;
    acme.becomes(&job, "Completed").await?;
    assert_eq!(ids(&acme, "c"), [3]);
    acme.ok("waybill partner balance acme").omits(&["left the query"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn changed_rows_without_a_creation_time_are_noted() -> anyhow::Result<()> {
    let acme = quiet(with_margin("once", "", "").await?);
    let host = acme.host().await?;
    acme.delivered("a").await?;
    acme.ok("waybill partner balance acme; waybill doctor").omits(&["`created`"]);
    sql(&acme, "UPDATE source.payments SET amount = 11");
    acme.ok("waybill partner balance acme; waybill status; waybill doctor").says(0, &["set `created`"]);

    acme.edit(DESTINATIONS, "id, amount", "id, amount, at");
    let _host = edited(&acme, host, "row_key =", "created = 'at'\nrow_key =").await?;
    acme.ok("waybill partner check acme; waybill doctor").omits(&["`created`"]);
    Ok(())
}

const RELEASE_AFTER_A_LONG_HOLD: &str = "INSERT INTO source.payments VALUES (3, 10, now() - interval '150 days')";

/// Lets a day or more pass, and waits for the balance that is then due.
async fn next_balance(acme: &SftpPartner, host: Process, interval: &str) -> anyhow::Result<Process> {
    let last =
        || acme.ok("waybill partner show acme --json").json()["destination"]["record_of_rows"]["balanced_at"].clone();
    let before = last();
    let host = after(acme, host, interval).await?;
    wait::until("a balance has run", async || Ok((last() != before).then_some(()))).await?;
    Ok(host)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_payment_that_is_released_after_a_long_hold_is_found_without_a_setting() -> anyhow::Result<()> {
    let acme = quiet(with_margin("once", "", "").await?);
    let host = acme.host().await?;
    acme.delivered("a").await?;
    let host = next_balance(&acme, host, "25 hours").await?;
    acme.until("waybill status", GREEN).await?;

    sql(&acme, RELEASE_AFTER_A_LONG_HOLD);
    let _host = next_balance(&acme, host, "25 hours").await?;
    acme.run("waybill status").says(4, &["missed rows"]);
    assert_eq!(next_file(&acme, "b").await?, [0; 0]);
    acme.ok("waybill partner balance acme --send --reason released");
    assert_eq!(next_file(&acme, "c").await?, [3]);
    acme.until("waybill status", GREEN).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_ledger_whose_watermark_only_a_skip_has_advanced_is_balanced() -> anyhow::Result<()> {
    let acme = quiet(with_margin("once", "", "").await?);
    let host = acme.host().await?;
    acme.ok("waybill row skip acme --reason 'sent by the old export'");
    sql(&acme, RELEASE_AFTER_A_LONG_HOLD);
    let _host = next_balance(&acme, host, "25 hours").await?;
    acme.run("waybill status").says(4, &["missed rows"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_short_balance_limits_only_the_daily_run() -> anyhow::Result<()> {
    let acme = quiet(with_margin("once", "", "balance = '90d'").await?);
    let host = acme.host().await?;
    acme.delivered("a").await?;
    let host = next_balance(&acme, host, "25 hours").await?;
    sql(&acme, RELEASE_AFTER_A_LONG_HOLD);
    let host = next_balance(&acme, host, "25 hours").await?;
    acme.until("waybill status", GREEN).await?;
    let _host = next_balance(&acme, host, "6 days").await?;
    acme.run("waybill status").says(4, &["missed rows"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_full_balance_that_cannot_finish_is_reported_once_and_recent_rows_are_still_checked() -> anyhow::Result<()> {
    let acme = quiet(with_margin("once", "", "").await?);
    acme.edit(DESTINATIONS, "id, amount", "id, 100 / amount");
    acme.edit(DESTINATIONS, "amount > 0", "amount >= 0");
    let host = acme.host().await?;
    acme.delivered("a").await?;
    sql(&acme, "INSERT INTO source.payments VALUES (3, 0, now() - interval '150 days')");
    let host = next_balance(&acme, host, "25 hours").await?;
    acme.until("waybill status", GREEN).await?;
    let host = next_balance(&acme, host, "25 hours").await?;
    acme.until("waybill status", "the full one cannot finish").await?;

    sql(&acme, "INSERT INTO source.payments VALUES (4, 10, now() - interval '20 days')");
    let _host = next_balance(&acme, host, "25 hours").await?;
    acme.run("waybill status").says(4, &["the full one cannot finish", "missed rows"]);
    sql(&acme, "DELETE FROM source.payments WHERE id > 2");
    acme.ok("waybill partner balance acme --back 100y");
    acme.until("waybill status", GREEN).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn without_a_daily_balance_builds_search_for_withdrawn_rows_and_no_balance_is_overdue() -> anyhow::Result<()> {
    let acme = quiet(with_margin("once", "", "balance = 'off'").await?);
    let host = acme.host().await?;
    acme.delivered("a").await?;
    add(&acme, 3);
    acme.ok("waybill partner balance acme");
    sql(&acme, "UPDATE source.payments SET amount = 0 WHERE id = 3");
    acme.delivered("b").await?;
    let _host = after(&acme, host, "9 days").await?;
    acme.delivered("c").await?;
    sql(&acme, "UPDATE source.payments SET amount = 10");
    assert_eq!(next_file(&acme, "d").await?, [3]);
    acme.until("waybill status", GREEN).await.map(drop)
}
