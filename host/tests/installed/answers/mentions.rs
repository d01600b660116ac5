//! Rows that an answer mentions, although its reader reports nothing about them. Here, the reader knows only the list `errors`.

use waybill_tests::SftpPartner;
use waybill_tests::sftp_partner::KEEPS;

use super::{answer, read_answers, revise};
use crate::rows::{ids, payments, sql};

const OPTIONS: &str = "refused_records = 'errors'\nrow_fields = 'id'\nreason_fields = 'why'\nempty_if = 'read'";

/// A partner with the rows 1 to 8.
async fn partner(terms: &str) -> anyhow::Result<SftpPartner> {
    let acme = payments(&[KEEPS], "once", "").await?;
    sql(&acme, "INSERT INTO source.payments SELECT generate_series(3, 8)");
    read_answers(&acme, &format!("builtin = 'json'\n{terms}"), OPTIONS)?;
    Ok(acme)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_refusal_that_the_reader_misses_leaves_its_row_undecided_until_a_person_acts() -> anyhow::Result<()> {
    let acme = partner("name = 'out/{key}.*'\nunnamed_rows = 'accepted'").await?;
    let _host = acme.host().await?;
    acme.delivered("a").await?;
    let report = r#"{"id":7,"read":8,"errors":[{"id":2,"line":3}],"late":[{"id":5,"line":6}]}"#;
    let id = answer(&acme, "a.1", report).await?;
    acme.run("waybill job answers a").says(0, &["6 of 8 accepted, with 1 undecided row", "may have missed a refusal"]);
    acme.run("waybill row find 5").says(0, &["It is undecided", &id]);
    acme.run("waybill row find 6").says(0, &["The partner accepted it"]);
    acme.ok("waybill job retry a --reason corrected");
    acme.run("waybill status").says(4, &["Answer needs review"]);
    acme.run(&format!("waybill answer show {id}")).says(0, &["reported nothing about them", "--refused KEY"]);
    acme.run(&format!("waybill answer dismiss {id} --reason seen")).says(4, &["RowsUndecided"]);
    acme.ok("waybill answer add --job a --refused 5 --reason 'read the report'");
    acme.run("waybill job answers a").says(0, &["6 of 8 accepted"]).omits(&["undecided row", "unmatched"]);
    acme.ok(&format!("waybill answer dismiss {id} --reason recorded; waybill job retry a --reason corrected"));
    acme.delivered("b").await?;
    assert_eq!(ids(&acme, "b"), [2, 5]);

    sql(&acme, "INSERT INTO source.payments SELECT generate_series(11, 14)");
    acme.delivered("c").await?;
    answer(&acme, "c.1", r#"{"read":4,"errors":[{"id":11}],"late":[{"id":12}]}"#).await?;
    answer(&acme, "c.2", r#"{"read":4,"errors":[]}"#).await?;
    acme.run("waybill job answers c").says(0, &["2 of 4 accepted"]);
    acme.run("waybill row find 12").says(0, &["It is undecided"]);
    revise(&acme, "'errors'", "'errors, late'").await?;
    acme.run("waybill job answers c").says(0, &["refused 2 rows"]).omits(&["undecided row"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn counts_line_numbers_and_a_list_of_all_rows_are_not_mistaken_for_missed_refusals() -> anyhow::Result<()> {
    let acme = partner("name = 'out/{key}.*'\nunnamed_rows = 'accepted'").await?;
    let _host = acme.host().await?;
    acme.delivered("a").await?;
    answer(&acme, "a.1", r#"{"id":7,"read":8,"failed":1,"errors":[{"id":2,"line":3,"why":"same as 4"}]}"#).await?;
    sql(&acme, "INSERT INTO source.payments SELECT generate_series(11, 13)");
    acme.delivered("b").await?;
    answer(&acme, "b.1", r#"{"read":3,"errors":[{"id":11}],"booked":[{"id":12},{"id":13}]}"#).await?;
    acme.run("waybill job answers a").says(0, &["7 of 8 accepted"]);
    acme.run("waybill job answers b").says(0, &["2 of 3 accepted"]);
    assert_eq!(acme.count("answers WHERE needs_person"), 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn acceptance_by_silence_does_not_cover_a_row_that_an_answer_mentions_without_a_result() -> anyhow::Result<()> {
    let acme = partner("name = 'out/*'\nsilence = 'accepted'").await?;
    acme.edit("partners/acme/destinations.toml", "id, amount", "'INV-' || id AS id, amount");
    let _host = acme.host().await?;
    acme.delivered("a").await?;
    let id = answer(&acme, "today", r#"{"read":8,"errors":[],"note":"INV-5 could not be booked."}"#).await?;
    acme.run("waybill job answers a").says(0, &["1 undecided row", &id]);
    acme.run("waybill status").says(4, &["Answer needs review"]);
    acme.ok(&format!(
        "waybill answer add --job a --result accepted --reason asked; waybill answer dismiss {id} --reason asked"
    ));
    acme.run("waybill status").says(0, &["Nothing needs attention"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_row_that_is_only_mentioned_stays_undecided_if_the_reader_reports_all_others_as_accepted()
-> anyhow::Result<()> {
    let acme = partner("name = 'out/{key}.*'\nunnamed_rows = 'accepted'").await?;
    acme.edit(super::MANIFEST, "row_fields", "accepted_records = 'booked'\nrow_fields");
    let _host = acme.host().await?;
    acme.delivered("a").await?;
    let booked: Vec<_> = (1..8).map(|id| serde_json::json!({ "id": id })).collect();
    let report = serde_json::json!({ "read": 8, "booked": booked, "late": [{ "id": 8 }] });
    answer(&acme, "a.1", report.to_string()).await?;
    acme.run("waybill job answers a").says(0, &["7 of 8 accepted so far, with 1 undecided row"]);
    Ok(())
}
