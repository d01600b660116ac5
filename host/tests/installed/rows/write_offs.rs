//! Rows that a person has written off or skipped stay out of every later file.

use waybill_tests::sftp_partner::KEEPS;

use super::{DESTINATIONS, add, dump_while_stopped, edited, next_file, payments, sql, with_margin};
use crate::answers::{BY_FILE, read_answers};
use crate::database::recoveries::{recover, restore};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_write_off_a_skip_and_its_undoing_survive_a_restore() -> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "once", "").await?;
    let host = dump_while_stopped(&acme, acme.host().await?).await?;
    acme.unsent("a").await?;
    acme.ok("waybill job give-up a --rows written-off --reason 'paid by hand'");
    add(&acme, 3);
    add(&acme, 5);
    acme.ok(r"printf '3\n5\n' >keys; waybill row skip acme --keys keys --reason 'paid in cash'");
    acme.ok("waybill row resend acme 5 --reason 'a mistake'");
    acme.until("cat data/journal-*/*.jsonl", "resend_rows").await?;
    host.stop();

    let _host = restore(&acme).await?;
    recover(&acme).says(0, &["4 rows as written off"]).omits(&["are disabled", "a mistake"]);
    add(&acme, 4);
    assert_eq!(next_file(&acme, "b").await?, [4, 5]);
    acme.run("waybill row find 1").says(0, &["paid by hand"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn rows_marked_to_be_sent_again_that_were_not_yet_sent_are_still_owed_after_a_restore() -> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "once", "").await?;
    let host = acme.host().await?;
    acme.delivered("a").await?;
    let host = dump_while_stopped(&acme, host).await?;
    acme.ok("waybill row resend acme 1 2 --reason mislaid");
    sql(&acme, "DELETE FROM source.payments WHERE id = 2");
    assert_eq!(next_file(&acme, "b").await?, [1]);
    acme.until("cat data/journal-*/*.jsonl", "resend_rows").await?;
    host.stop();

    add(&acme, 2);
    let _host = restore(&acme).await?;
    recover(&acme).says(0, &["1 delivery record"]).omits(&["mislaid"]);
    assert_eq!(super::state(&acme, "a"), "rows_owed");
    assert_eq!(acme.ok("waybill job explain a --json").json()["recommended"]["action"]["kind"], "list_owed_rows");
    add(&acme, 3);
    assert_eq!(next_file(&acme, "c").await?, [3]);
    acme.ok("waybill row resend acme 2 --reason 'they lack it'");
    assert_eq!((next_file(&acme, "d").await?, super::state(&acme, "a").as_str()), (vec![2], "delivered"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_resend_is_remembered_although_a_restore_leaves_the_first_file_unconfirmed() -> anyhow::Result<()> {
    const SETTLE: &str = "waybill job settle a --outcome delivered --evidence 'their log' --reason phoned";
    let acme = payments(&[], "once", "").await?;
    let host = acme.host().await?;
    acme.collects("a.csv");
    acme.becomes(&acme.create("a"), "OutcomeUnknown").await?;
    let host = dump_while_stopped(&acme, host).await?;
    acme.ok(&format!("{SETTLE}; waybill row resend acme 1 --reason mislaid"));
    assert_eq!(next_file(&acme, "b").await?, [1]);
    acme.until("cat data/journal-*/*.jsonl", "resend_rows").await?;
    host.stop();

    let _host = restore(&acme).await?;
    recover(&acme).says(0, &[]);
    acme.ok(SETTLE);
    acme.run("waybill row find 1").says(0, &["a.csv", "b.csv", "before the restore"]).omits(&["twice"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_answers_of_a_destination_that_a_recovery_has_disabled_are_read() -> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "once", "").await?;
    read_answers(&acme, "builtin = 'csv'\nname = 'out/*'", BY_FILE)?;
    let host = dump_while_stopped(&acme, acme.host().await?).await?;
    acme.delivered("a").await?;
    acme.ok("waybill partner disable acme --reason maintenance");
    acme.until("cat data/journal-*/*.jsonl", "maintenance").await?;
    host.stop();

    let _host = restore(&acme).await?;
    recover(&acme).says(0, &["are disabled"]);
    acme.run("waybill status").omits(&["row skip", "--rows-complete"]);
    crate::answers::answer(&acme, "a", "file,row,result,reason\na.csv,1,accepted,\n").await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_renamed_query_keeps_its_write_offs_and_a_new_row_key_reports_their_number_and_waits() -> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "once", "").await?;
    let host = acme.host().await?;
    acme.unsent("a").await?;
    acme.ok("waybill job give-up a --rows written-off --reason 'paid by hand'");
    add(&acme, 3);
    host.stop();
    acme.edit(super::MANIFEST, "[options]", "[options]\nquery = 'payments'");
    acme.edit(DESTINATIONS, "queries.rows", "queries.payments");
    let host = acme.serve(&["acme"]).await?;
    assert_eq!(next_file(&acme, "b").await?, [3]);

    let _host = edited(&acme, host, "row_key = ['id']", "row_key = ['id', 'amount']").await?;
    acme.run("waybill partner resume acme").says(4, &["(2 in total)"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_build_that_extends_the_lookback_for_one_row_sends_no_other_old_row() -> anyhow::Result<()> {
    let acme = with_margin("once", "", "").await?;
    let _host = acme.host().await?;
    acme.delivered("a").await?;
    sql(&acme, "INSERT INTO source.payments SELECT n, 10, now() - interval '1 year' FROM generate_series(3, 5) AS n");
    add(&acme, 6);
    acme.ok("waybill row resend acme 1 --reason returned");
    assert_eq!(next_file(&acme, "b").await?, [1, 6]);
    assert!(acme.run("waybill row owed acme").said.contains("3 rows are owed (older"));
    acme.ok("waybill row resend acme 4 --reason due");
    assert_eq!(next_file(&acme, "c").await?, [4]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_refused_row_stays_written_off_when_the_whole_file_is_refused_and_after_a_restore() -> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "once", "").await?;
    read_answers(&acme, "builtin = 'csv'\nname = 'out/*'", BY_FILE)?;
    let host = acme.host().await?;
    acme.delivered("a").await?;
    crate::answers::answer(&acme, "a", "file,row,result,reason\na.csv,2,refused,closed\n").await?;
    let host = dump_while_stopped(&acme, host).await?;
    acme.ok("waybill job give-up a --rows written-off --reason 'paid by hand'");
    acme.ok("waybill answer add --job a --result refused --reason phoned");
    acme.until("waybill job explain a --json", "\"contradicted\"").await?;
    acme.ok("waybill job retry a --reason fixed");
    assert_eq!((next_file(&acme, "b").await?, super::state(&acme, "a").as_str()), (vec![1], "rows_settled"));
    host.stop();

    let _host = restore(&acme).await?;
    recover(&acme).says(0, &["1 row as written off"]);
    acme.run("waybill row find 2").says(0, &["paid by hand"]).omits(&["resending"]);
    Ok(())
}
