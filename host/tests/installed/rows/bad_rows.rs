//! Invalid rows, on which a builder fails, and rows that a builder omits.

use waybill_tests::repository;

use super::{DESTINATIONS, MANIFEST, dump_while_stopped, edited, next_file, sql, state, with_margin};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn row_03_invalid_rows_are_listed_and_can_be_left_out_while_the_other_rows_are_sent() -> anyhow::Result<()> {
    let acme = with_margin("once", "", "").await?;
    sql(
        &acme,
        "INSERT INTO source.payments SELECT n, CASE WHEN n IN (57, 1999) THEN 13 ELSE 10 END FROM generate_series(3, 2000) AS n",
    );
    acme.edit(DESTINATIONS, "id, amount", "id, CASE amount WHEN 13 THEN chr(26085) ELSE chr(97) END AS name");
    acme.edit(MANIFEST, "[options]", "[options]\nencoding = 'iso-8859-1'");
    let host = acme.host().await?;
    acme.becomes(&acme.create("a"), "Failed/BuildFailed").await?;
    acme.run("waybill job explain a --json").says(0, &[r#""bad": 2"#, "row owed"]);
    let owed = acme.ok("waybill row owed acme --json").json();
    assert_eq!([&owed["rows"][0]["key"][0], &owed["rows"][1]["key"][0]], ["57", "1999"]);

    let _host = edited(&acme, host, "row_key =", "bad_rows = 'hold'\nrow_key =").await?;
    acme.run("waybill partner preview acme").says(0, &["omits 2 invalid rows"]).omits(&["already sent"]);
    assert_eq!(next_file(&acme, "b").await?, (1..=2000).filter(|id| ![57, 1999].contains(id)).collect::<Vec<_>>());
    sql(&acme, "UPDATE source.payments SET amount = 10; INSERT INTO source.payments VALUES (2001, 13)");
    assert_eq!(next_file(&acme, "c").await?, [57, 1999]);
    assert_eq!(["a", "b", "c"].map(|key| state(&acme, key)), ["rows_settled", "delivered", "rows_owed"]);

    sql(&acme, "INSERT INTO source.payments SELECT n, 12 + n % 2 FROM generate_series(3000, 3040) AS n");
    acme.becomes(&acme.create("d"), "Failed/BuildFailed").await?;
    acme.explain("d").says(0, &["more than 11 of 42"]);
    let other = "\n[destination.queries.items]\nsql = 'SELECT :tenant'\nurl_env = 'DB'\ncounts_withheld_rows = false\n";
    std::fs::write(acme.path(DESTINATIONS), acme.read(DESTINATIONS)? + other)?;
    assert!(acme.run("waybill plugin inspect partners/acme").said.contains("several queries"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn no_row_is_left_out_as_invalid_if_the_template_is_at_fault_or_all_of_several_new_rows_fail()
-> anyhow::Result<()> {
    let acme = with_margin("once", "", "").await?;
    let template = "{% for row in rows %}{{ row.amuont if row.amount == 10 else fail('odd') if row.amount == 13 else '' }}{% endfor %}END";
    acme.edit(MANIFEST, "builtin = \"csv\"", "builtin = 'template'");
    acme.edit(MANIFEST, "[options]", &format!("[options]\nformat = 'text'\ntemplate = \"{template}\""));
    acme.edit(DESTINATIONS, "row_key =", "bad_rows = 'hold'\nrow_key =");
    sql(&acme, "UPDATE source.payments SET amount = 10");
    let host = acme.host().await?;
    acme.becomes(&acme.create("typo"), "Failed/BuildFailed").await?;
    sql(&acme, "UPDATE source.payments SET amount = 13");
    acme.delivered("two").await?;
    sql(&acme, "INSERT INTO source.payments SELECT n, 13 FROM generate_series(3, 5) AS n");
    acme.becomes(&acme.create("three-more"), "Failed/BuildFailed").await?;
    let owed = acme.ok("waybill row owed acme --json").json();
    assert_eq!(owed["rows"].as_array().unwrap().iter().filter(|row| row["why"] == "bad").count(), 5, "{owed}");

    // Recovery also restores which rows a lost job left out as invalid, so they are not taken for new invalid rows.
    let host = dump_while_stopped(&acme, host).await?;
    sql(&acme, "INSERT INTO source.payments VALUES (6, 13), (7, 13), (8, 13), (9, 11)");
    acme.delivered("lost").await?;
    host.stop();
    acme.ok("psql -q -v ON_ERROR_STOP=1 $DB -f dump.sql; waybill database restored --reason backup");
    let _host = acme.serve(&["acme"]).await?;
    acme.ok(acme.run("waybill database recover").stdout.rsplit("this plan: ").next().unwrap());
    assert_eq!(state(&acme, "lost"), "rows_owed");
    acme.ok("waybill row owed acme");
    acme.delivered("nothing-new").await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_file_with_fewer_rows_than_selected_is_delivered_but_needs_attention_unless_the_builder_merges_rows()
-> anyhow::Result<()> {
    let acme = with_margin("once", "", "").await?;
    std::fs::copy(
        repository().join("target/plugins/misbehaving-builder.wasm"),
        acme.path("partners/acme/builder.wasm"),
    )?;
    acme.edit(MANIFEST, "builtin = \"csv\"", "file = 'builder.wasm'");
    acme.edit(MANIFEST, "[options]", "[options]\nbehaviour = 'count-one-fewer'");
    let host = acme.host().await?;
    acme.delivered("a").await?;
    acme.run("waybill job explain a").says(0, &["1 row fewer", "merges_rows"]);
    acme.run("waybill status").says(4, &["Incomplete: acme"]);
    acme.ok("waybill row resend acme 2 --reason lacking");
    host.stop();
    // The builder reports no rows for the next file, which has one.
    acme.edit(MANIFEST, "[builder]", "[builder]\nmerges_rows = true");
    acme.edit(MANIFEST, "[contract]", "[contract]\nempty = 'skip'");
    let _host = acme.serve(&["acme"]).await?;
    acme.explain(&acme.delivered("b").await?).says(0, &["selected 1 row"]);
    acme.ok("waybill job give-up a --rows written-off --reason compared");
    assert_eq!(["a", "b"].map(|key| state(&acme, key)), ["delivered"; 2]);
    Ok(())
}
