//! A query with `:period_start` is balanced over the periods that were delivered.

use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::{SftpPartner, wait};

use super::status::{GREEN, after, quiet};
use super::{DESTINATIONS, lines, sql, with_payments};

const PERIOD: &str = "WHERE at >= :period_start::timestamptz AND at < :period_end::timestamptz";

/// The payments 1 and 2 were booked on the first and second of March.
async fn by_period(send: &str) -> anyhow::Result<SftpPartner> {
    let acme = quiet(with_payments(SftpPartner::with_clock(&[KEEPS]).await?, send, ""));
    acme.edit(DESTINATIONS, "ORDER BY id", &format!("{PERIOD} ORDER BY id"));
    sql(&acme, "UPDATE source.payments SET at = make_timestamptz(2026, 3, id, 12, 0, 0, 'UTC')");
    Ok(acme)
}

fn book(acme: &SftpPartner, id: u32, day: u32) {
    sql(acme, &format!("INSERT INTO source.payments VALUES ({id}, 10, '2026-03-{day:02}T12:00:00Z')"));
}

fn job_of(day: u32) -> String {
    let [start, end] = [day, day + 1].map(|day| format!("2026-03-{day:02}T00:00:00Z"));
    format!("day-{day} --scope period_start={start} --scope period_end={end}")
}

async fn file_of(acme: &SftpPartner, day: u32) -> anyhow::Result<Vec<String>> {
    acme.becomes(&acme.create(&job_of(day)), "Completed").await?;
    Ok(lines(acme, &format!("day-{day}")))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_row_that_missed_its_period_is_found_and_sent_but_not_those_of_other_periods() -> anyhow::Result<()> {
    let acme = by_period("once").await?;
    book(&acme, 4, 4);
    book(&acme, 5, 5);
    let host = acme.host().await?;
    // The first day is from before the ledger began, and the fourth is canceled.
    assert_eq!(file_of(&acme, 2).await?, ["2,10"]);
    assert_eq!(file_of(&acme, 3).await?, [""; 0]);
    let canceled = acme.create(&format!("{} --not-before 2100-01-01T00:00:00Z", job_of(4)));
    acme.ok(&format!("waybill job cancel {canceled}"));
    assert_eq!(file_of(&acme, 5).await?, ["5,10"]);
    acme.ok("waybill partner balance acme").says(0, &["2 delivered", "0 owed", "left out, most recently 2026-03-04"]);

    book(&acme, 3, 3);
    let _host = after(&acme, host, "25 hours").await?;
    acme.until("waybill status", "missed rows").await?;
    assert_eq!(file_of(&acme, 6).await?, [""; 0]);
    acme.ok("waybill partner balance acme --send --reason 'committed late'").says(0, &["1 row"]);
    // A balance that does not reach the row must not take it for withdrawn.
    acme.ok("waybill partner balance acme --back 1d").says(0, &["1 owed"]);
    book(&acme, 7, 7);
    assert_eq!(file_of(&acme, 7).await?, ["3,10", "7,10"]);
    acme.ok("waybill partner balance acme").says(0, &["4 delivered", "0 owed"]);
    acme.until("waybill status", GREEN).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_next_period_takes_the_rows_that_are_owed_and_a_failed_period_is_balanced_then() -> anyhow::Result<()> {
    let acme = by_period("once").await?;
    acme.edit(DESTINATIONS, "row_key =", "max_rows = 2\nrow_key =");
    book(&acme, 3, 2);
    let _host = acme.host().await?;
    acme.unsent(&job_of(1)).await?;
    assert_eq!(file_of(&acme, 2).await?, ["1,10", "2,10"]);
    acme.ok("waybill row resend acme 1 --reason lost");
    assert_eq!(file_of(&acme, 3).await?, ["1,10", "3,10"]);
    acme.until("waybill status", GREEN).await?;

    book(&acme, 4, 1);
    let balance = async || Ok(acme.run("waybill partner balance acme").stdout.contains("1 owed").then_some(()));
    wait::until("the failed period to be balanced", balance).await
}

/// Each file has the sum of every payer in its period.
async fn with_sums() -> anyhow::Result<SftpPartner> {
    let acme = by_period("changes").await?;
    acme.edit(DESTINATIONS, "id, amount", "id, sum(amount)");
    acme.edit(DESTINATIONS, "ORDER BY id", "GROUP BY id ORDER BY id");
    Ok(acme)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn sums_over_a_period_are_not_balanced_and_need_nobody() -> anyhow::Result<()> {
    let acme = with_sums().await?;
    book(&acme, 1, 2);
    let _host = acme.host().await?;
    for day in 1..=2 {
        file_of(&acme, day).await?;
    }
    acme.ok("waybill partner balance acme").says(0, &["as sums do"]);
    // By now, both payments of the first payer are in one of the parts that a balance compares.
    for day in 3..=4 {
        file_of(&acme, day).await?;
    }
    acme.ok("waybill partner balance acme; waybill doctor").says(0, &["as sums do", "no balance finds a row"]);
    acme.until("waybill status", GREEN).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_build_does_not_read_back_for_a_missed_row_if_that_would_change_its_sums() -> anyhow::Result<()> {
    let acme = with_sums().await?;
    let _host = acme.host().await?;
    file_of(&acme, 1).await?;
    book(&acme, 3, 1);
    acme.run("waybill partner balance acme").says(4, &["1 owed"]);
    acme.ok("waybill partner balance acme --send --reason 'committed late'").says(0, &["as with sums"]);
    book(&acme, 1, 2);
    assert_eq!(file_of(&acme, 2).await?, ["2,10"]);
    acme.run("waybill status").says(4, &["acme"]);
    acme.ok("waybill row owed acme").says(0, &["no longer"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_period_whose_build_has_failed_keeps_the_ledger_from_being_purged_until_its_retry() -> anyhow::Result<()> {
    let acme = by_period("once").await?;
    acme.edit(DESTINATIONS, ":period_start::timestamptz", ":period_start::timestamptz - interval '1 day'");
    acme.edit(DESTINATIONS, "id, amount", "id, 100 / amount");
    acme.edit(DESTINATIONS, "[destination.rules]", "[destination.rules]\nkeep_rows = '10d'");
    sql(&acme, "UPDATE source.payments SET amount = 0 WHERE id = 2");
    let _host = acme.host().await?;
    file_of(&acme, 1).await?;
    acme.becomes(&acme.create(&job_of(2)), "Failed/BuildFailed").await?;
    sql(&acme, "UPDATE source.payments SET amount = 10");
    acme.run("waybill job give-up day-2 --reason broken").says(4, &["no later file or balance", "job retry"]);
    for day in [5, 6] {
        acme.database.pass("30 days").await?;
        file_of(&acme, day).await?;
    }
    acme.ok("waybill purge --admin-url $DB; waybill job retry day-2 --reason fixed --wait");
    assert_eq!(lines(&acme, "day-2"), ["2,10"]);
    Ok(())
}
