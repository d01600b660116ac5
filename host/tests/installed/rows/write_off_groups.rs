//! One write-off covers all rows that the partner lacks of a delivery, so that none is sent after it was paid by hand.

use serde_json::{Value, json};
use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::{ApiHost, SftpPartner};

use super::plans::payments_in_sets;
use super::{DESTINATIONS, MANIFEST, add, ids, next_file, payments, sql};
use crate::answers::{BY_FILE, answer, read_answers};

/// Writes off a delivery that has retried rows, which needs a confirmation. Returns the plan.
pub(super) fn write_off_with_retried_rows(acme: &SftpPartner, job: &str) -> Value {
    let give_up = format!("waybill job give-up {job} --rows written-off --reason 'paid by hand'");
    acme.run(&give_up).refuses(4, "RowsRetried").says(4, &["--confirm"]);
    let shown = acme.ok(&format!("{give_up} --dry-run --json")).says(0, &["would otherwise send"]).json();
    acme.ok(&format!("{give_up} --confirm {} --json", shown["plan_code"])).json()["plan"].take()
}

/// The file `a` has the rows 1, 2 and 4. The partner has refused the first two, and row 1 is retried. Row 3 is invalid, and
/// row 5 is past `max_rows`.
async fn with_all_groups() -> anyhow::Result<ApiHost> {
    let acme = payments(&[KEEPS], "once", "").await?;
    sql(&acme, "INSERT INTO source.payments VALUES (3), (4), (5); ALTER TABLE source.payments ADD payee text");
    sql(&acme, "UPDATE source.payments SET payee = CASE id WHEN 3 THEN 'Łucja' ELSE 'Lucy' END");
    acme.edit(DESTINATIONS, "id, amount", "id, amount, payee");
    acme.edit(DESTINATIONS, "row_key =", "amount = 'amount'\nbad_rows = 'hold'\nmax_rows = 4\nrow_key =");
    acme.edit(MANIFEST, "[options]", "[options]\nencoding = 'windows-1252'");
    read_answers(&acme, "builtin = 'csv'\nname = 'out/*'\nunnamed_rows = 'accepted'", BY_FILE)?;
    let acme = ApiHost::of(acme, "").await?;
    acme.delivered("a").await?;
    answer(&acme, "two", "file,row,result,reason\na.csv,1,refused,closed\na.csv,2,refused,closed\n").await?;
    acme.ok("waybill job retry a --only 1 --reason corrected");
    Ok(acme)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn row_03_a_write_off_covers_refused_invalid_and_retried_rows_at_once() -> anyhow::Result<()> {
    let acme = with_all_groups().await?;
    acme.run("waybill job give-up a --reason cash").says(4, &["1 refused row", "written-off"]).omits(&["`held`"]);
    for rows in ["owed", "held"] {
        acme.run(&format!("waybill job give-up a --rows {rows} --dry-run")).refuses(4, "RowsRefused");
    }
    assert!(!acme.admin.get("/jobs/a").is(200, &["written_off"]).text.contains("are put on hold"));

    let plan = write_off_with_retried_rows(&acme, "a");
    assert_eq!([&plan["written_off"]["count"], &plan["retried"]["count"], &plan["still_owed"]["count"]], [3, 1, 0]);
    sql(&acme, "UPDATE source.payments SET payee = 'Lucy'");
    add(&acme, 6);
    assert_eq!(next_file(&acme, "b").await?.last(), Some(&6));
    assert!(ids(&acme, "b").iter().all(|id| *id > 4), "{:?}", ids(&acme, "b"));
    acme.run("waybill partner balance acme").says(0, &["3 delivered", "3 skipped"]);
    acme.until("waybill status", "Nothing needs attention").await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_narrower_request_gives_up_one_group_at_a_time_and_names_the_retried_rows() -> anyhow::Result<()> {
    let acme = with_all_groups().await?;
    let terms = json!({ "rows": "written_off", "reason": "paid by hand" });
    for group in ["1 refused row", "later files: 1 row"] {
        acme.admin.post("/v1/jobs/a/give-up", &terms).is(200, &[group, "will still send 1 row"]);
    }
    assert_eq!(next_file(&acme, "b").await?, [1, 5]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_write_off_of_an_incomplete_set_covers_its_unsent_refused_and_retried_rows() -> anyhow::Result<()> {
    let acme = payments_in_sets().await?;
    sql(&acme, "INSERT INTO source.payments VALUES (13)");
    let _host = acme.host().await?;
    acme.server.put("/a-3.csv", "a stranger's file")?;
    acme.create("a");
    acme.tells("a", "--file-removed").await?;
    acme.ok("waybill answer add --job a/1 --result refused --reason phoned");
    answer(&acme, "rows", "file,row,result,reason\na-2.csv,5,refused,closed\na-2.csv,6,refused,closed\n").await?;
    acme.until("waybill job list --key a --json", "\"contradicted\"").await?;
    acme.ok("waybill job retry a/2 --only 5 --reason corrected");

    let plan = write_off_with_retried_rows(&acme, "a");
    assert_eq!([&plan["written_off"]["count"], &plan["retried"]["count"]], [11, 1]);
    add(&acme, 14);
    acme.delivered("b").await?;
    assert_eq!(ids(&acme, "b-1"), [14]);
    acme.run("waybill partner balance acme").says(0, &["11 skipped"]).omits(&["refused"]);
    acme.until("waybill status", "Nothing needs attention").await.map(drop)
}
