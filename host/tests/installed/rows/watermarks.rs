//! A watermark hides no row in silence, and dropping it sends none twice.

use waybill_tests::SftpPartner;

use super::{DESTINATIONS, add, edited, ids, next_file, sql, with_margin};

const WATERMARK: &str = "at >= :delivered_until::timestamptz - interval '1 day' AND ";

/// The rows 1 and 2 were sent and purged, and the query has since lost its watermark. The job `c` waits, with the new row 3.
async fn without_watermark_after_a_purge() -> anyhow::Result<(SftpPartner, waybill_tests::Process, String)> {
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
async fn a_short_balance_and_changed_rows_without_a_creation_time_are_noted() -> anyhow::Result<()> {
    let acme = super::status::quiet(with_margin("once", "", "balance = '90d'").await?);
    let host = acme.host().await?;
    acme.delivered("a").await?;
    acme.run("waybill partner check acme").says(0, &["3650d"]);
    acme.ok("waybill partner balance acme; waybill doctor")
        .says(0, &["could reach further back"])
        .omits(&["`created`"]);
    sql(&acme, "UPDATE source.payments SET amount = 11");
    acme.ok("waybill partner balance acme; waybill status; waybill doctor").says(0, &["set `created`"]);

    acme.edit(DESTINATIONS, "id, amount", "id, amount, at");
    acme.edit(DESTINATIONS, "row_key =", "created = 'at'\nrow_key =");
    let host = edited(&acme, host, "balance =", "keep_rows = '180d'\nbalance =").await?;
    acme.ok("waybill partner check acme; waybill doctor").omits(&["3650d", "`created`"]);

    acme.edit(DESTINATIONS, "balance = '90d'", "");
    let _host = edited(&acme, host, WATERMARK, "").await?;
    acme.delivered("b").await?;
    acme.ok("waybill partner check acme; waybill doctor").omits(&["3650d"]);
    Ok(())
}
