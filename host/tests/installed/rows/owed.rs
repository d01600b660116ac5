//! A row that was found stays owed until it has arrived, and a balance finds the rows that no run selects.

use serde_json::json;
use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::{ApiHost, SftpPartner};

use super::{DESTINATIONS, MANIFEST, add, edited, next_file, sql, state, with_margin};
use crate::http::console::browse;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_limit_is_reported_and_keeps_the_watermark_and_max_rows_sends_the_rest_later() -> anyhow::Result<()> {
    let acme = with_margin("once", "", "").await?;
    sql(&acme, "INSERT INTO source.payments SELECT n, 10, now() - interval '3 days' FROM generate_series(3, 7) AS n");
    acme.edit(DESTINATIONS, "ORDER BY id", "ORDER BY id LIMIT 2");
    let host = acme.host().await?;
    acme.run("waybill partner check acme").says(0, &["LIMIT 2", "max_rows"]);
    assert_eq!(next_file(&acme, "a").await?, [1, 2]);
    acme.run("waybill doctor").says(4, &["rows_limited"]);
    acme.edit(DESTINATIONS, " LIMIT 2", "");
    let _host = edited(&acme, host, "row_key =", "max_rows = 3\nrow_key =").await?;
    assert_eq!((next_file(&acme, "b").await?, state(&acme, "b").as_str()), (vec![3, 4, 5], "rows_to_follow"));
    acme.run("waybill partner show acme").says(0, &["Watermark", "1970", "2 rows are owed (waiting"]);
    assert_eq!((next_file(&acme, "c").await?, state(&acme, "b").as_str()), (vec![6, 7], "delivered"));
    acme.run("waybill doctor").omits(&["rows_limited"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_canceled_empty_export_keeps_the_watermark_and_a_failed_build_closes_when_its_rows_arrive()
-> anyhow::Result<()> {
    let acme = with_margin("once", "", "").await?;
    acme.edit(MANIFEST, "[contract]", "[contract]\nempty = 'wait'");
    let _host = acme.host().await?;
    sql(&acme, "UPDATE source.payments SET amount = 0");
    acme.tells(&acme.create("empty"), "job approve").await?;
    acme.ok("waybill job cancel empty");
    sql(&acme, "UPDATE source.payments SET amount = 10; ALTER TABLE source.payments RENAME amount TO total");
    acme.becomes(&acme.create("broken"), "Failed/BuildFailed").await?;
    sql(&acme, "ALTER TABLE source.payments RENAME total TO amount");
    assert_eq!((next_file(&acme, "a").await?, state(&acme, "broken").as_str()), (vec![1, 2], "rows_settled"));
    acme.run("waybill job retry --destination acme --reason again --dry-run").omits(&["broken"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn row_03_rows_that_the_query_no_longer_returns_stay_owed_until_they_arrive_or_are_written_off()
-> anyhow::Result<()> {
    let acme = with_margin("once", "", "").await?;
    let _host = acme.host().await?;
    acme.unsent("a").await?;
    sql(&acme, "UPDATE source.payments SET amount = 0 WHERE id = 2");
    assert_eq!(next_file(&acme, "b").await?, [1]);
    acme.run("waybill job explain a").says(0, &["1 row is owed (no longer returned", "job give-up a"]);
    acme.run("waybill row find 2").says(0, &["--rows owed"]).omits(&["--only"]);
    acme.run("waybill job give-up a --rows written-off --reason withdrawn").says(0, &["later files: 1 row"]);

    acme.ok("waybill row resend acme 1 --reason bounced");
    sql(&acme, "UPDATE source.payments SET amount = 0");
    add(&acme, 3);
    assert_eq!((next_file(&acme, "c").await?, state(&acme, "b").as_str()), (vec![3], "rows_owed"));
    acme.run("waybill status").says(4, &["Incomplete: acme"]);
    sql(&acme, "UPDATE source.payments SET amount = 10");
    assert_eq!((next_file(&acme, "d").await?, state(&acme, "b").as_str()), (vec![1], "delivered"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_empty_replacement_does_not_close_a_file_that_had_rows_and_a_dismissed_file_is_not_replaced()
-> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS, "empty = 'skip'"]).await?;
    sql(&acme, "CREATE TABLE today AS SELECT 1 AS id");
    acme.set_query("SELECT id FROM today");
    let _host = acme.host().await?;
    acme.unsent("mailed").await?;
    acme.ok("waybill job give-up mailed --reason mailed");
    acme.unsent("monday").await?;
    acme.run("waybill job retry --destination acme --reason again --dry-run").says(0, &["monday"]).omits(&["mailed"]);
    sql(&acme, "DELETE FROM today");
    acme.run("waybill job retry monday --reason again --wait");
    acme.run("waybill status").says(4, &["Failed: acme", "rejected", "monday"]).omits(&["It had nothing to send"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn row_03_a_balance_finds_late_rows_each_day_and_a_person_sends_them_or_writes_them_off() -> anyhow::Result<()> {
    let acme = with_margin("once", "amount = 'amount'\ncurrency = 'EUR'", "balance = '90d'").await?;
    let acme = ApiHost::of(acme, "").await?;
    acme.delivered("a").await?;
    sql(
        &acme,
        "INSERT INTO source.payments VALUES (3, 7, now() - interval '10 days'), (4, 5, now() + interval '1 day')",
    );
    sql(&acme, "UPDATE source.payments SET amount = 11 WHERE id = 1");
    acme.run("waybill partner balance acme").says(
        4,
        &["2 delivered (total 20 EUR)", "2 owed (total 12 EUR)", "1 older than", "amount 10 EUR", "has 11 EUR"],
    );
    assert_eq!(next_file(&acme, "b").await?, [4]);
    browse(&acme, &acme.admin.url, &acme.admin.token, "balance");
    assert_eq!(next_file(&acme, "c").await?, [3]);
    acme.run("waybill job receipt c").says(0, &["7 EUR in 1 row"]);

    sql(&acme, "INSERT INTO source.payments SELECT n, 1, now() - interval '10 days' FROM generate_series(5, 6) AS n");
    acme.database.pass("25 hours").await?;
    acme.until("waybill row owed acme", "older than").await?;
    acme.run("waybill doctor").says(4, &["rows_missed"]);
    acme.ok("waybill row resend acme 6 --reason due");
    assert_eq!(next_file(&acme, "d").await?, [6]);
    acme.run("waybill partner balance acme --back 1d").says(4, &["1 row is owed (older"]);
    acme.run("waybill partner balance acme --write-off --reason paid").says(0, &["WrittenOff", " 1 row"]);
    acme.run("waybill partner balance acme").says(0, &["5 delivered", "0 owed", "1 skipped"]);

    let (reader, keys) =
        (acme.client("reader --role reader"), (1..=10_000).map(|id| id.to_string()).collect::<Vec<_>>());
    let found = reader.post("/v1/destinations/acme/row-lookups", &json!({ "keys": keys })).is(200, &[]);
    assert_eq!(
        [2, 4, 9999].map(|at| found.at(&format!("/rows/{at}/standing"))),
        ["delivered", "written_off", "not_on_record"]
    );
    reader.get("/v1/destinations/acme/owed-rows").is(403, &[]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn row_03_the_rows_of_a_skipped_small_export_follow_and_a_widened_filter_is_balanced_at_once()
-> anyhow::Result<()> {
    let acme = with_margin("once", "", "balance = '90d'").await?;
    acme.edit(MANIFEST, "[contract]", "[contract]\nmin_rows = 2\nsmall = 'skip'");
    sql(&acme, "UPDATE source.payments SET amount = 0 WHERE id = 2");
    let host = acme.host().await?;
    acme.becomes(&acme.create("small"), "Rejected").await?;
    acme.run("waybill status").omits(&["It had nothing to send"]);
    add(&acme, 3);
    assert_eq!((state(&acme, "small").as_str(), next_file(&acme, "a").await?), ("rows_to_follow", vec![1, 3]));
    acme.ok("waybill partner balance acme");
    let _host = edited(&acme, host, "amount > 0", "amount >= 0").await?;
    acme.until("waybill row owed acme", "1 row is owed (older").await.map(drop)
}
