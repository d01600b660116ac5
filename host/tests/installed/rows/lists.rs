//! The table of rows: searching, filtering and selecting rows, and who may see their values.

use serde_json::{Value, json};
use waybill_tests::ApiHost;

use super::single_rows::{bank, refuse};
use super::{DESTINATIONS, ids, next_file, sql};
use crate::answers::answer;
use crate::http::console::browse;

fn list(acme: &ApiHost, search: &str) -> Value {
    acme.admin.get(&format!("/v1/rows/list?search={}", search.replace(' ', "+"))).is(200, &[]).json
}

/// The count and the sum of what a search finds.
fn totals(acme: &ApiHost, search: &str) -> (u64, String) {
    let found = list(acme, search);
    (found["count"].as_u64().unwrap(), found["sums"][0]["amount"].as_str().unwrap_or_default().to_owned())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn finance_lists_a_suppliers_payments_and_retries_all_refusals_with_one_code() -> anyhow::Result<()> {
    let acme = ApiHost::of(bank("find_by = ['payee']", "").await?, "").await?;
    let add = |ids: &str| {
        let payee = "CASE WHEN id BETWEEN 101 AND 230 THEN 'Smith & Sons' ELSE 'Payee ' || id END";
        let rows = format!("SELECT id, id, now(), {payee}, 'PO-' || id FROM generate_series({ids}) AS id");
        sql(&acme, &format!("INSERT INTO source.payments {rows}"));
    };
    let code = |id: u32| {
        (
            id,
            if id <= 170 {
                "AC04"
            } else if id <= 195 {
                "AC06"
            } else {
                "AM05"
            },
        )
    };
    add("5, 150");
    acme.delivered("monday").await?;
    refuse(&acme, "monday", "PART", &(1..150).map(code).collect::<Vec<_>>()).await?;
    add("151, 300");
    acme.delivered("tuesday").await?;
    refuse(&acme, "tuesday", "PART", &(151..=200).map(code).collect::<Vec<_>>()).await?;

    acme.run("waybill row find 'Smith & Sons'").says(0, &["105 more rows", "--csv"]);
    assert_eq!(acme.ok("waybill row find --csv 'Smith & Sons' state:refused").stdout.lines().count(), 1 + 99);
    browse(&acme, &acme.admin.url, &acme.admin.token, "rowLists");
    let retried: Vec<_> = (1..=170).filter(|id| ![149, 150].contains(id)).collect();
    assert_eq!(next_file(&acme, "wednesday").await?, retried);
    assert_eq!(totals(&acme, "state:written-off"), (26, (149 + (171..=195).sum::<u32>()).to_string()));
    assert_eq!(totals(&acme, "partner:acme"), (5, "990".to_owned()));
    assert_eq!(totals(&acme, "job:tuesday state:refused").0, 50);
    assert_eq!(totals(&acme, "state:owed").0, 5);
    assert_eq!(totals(&acme, "Smith %26 Sons state:accepted").0, 31);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_row_that_was_refused_twice_is_written_off_once() -> anyhow::Result<()> {
    let acme = ApiHost::of(bank("", "").await?, "").await?;
    acme.delivered("a").await?;
    refuse(&acme, "a", "PART", &[(1, "AC06"), (2, "AC04")]).await?;
    acme.ok("waybill job retry a --only 2 --reason corrected; waybill job give-up a --only 1 --reason old");
    assert_eq!(next_file(&acme, "b").await?, [2]);
    refuse(&acme, "b", "RJCT", &[]).await?;
    acme.until("waybill job explain b --json", r#""state": "contradicted""#).await?;
    assert_eq!(totals(&acme, "state:open"), (1, "20".to_owned()));
    acme.ok("echo 2 >keys; waybill job give-up b --keys keys --reason canceled");

    assert_eq!(totals(&acme, "state:refused"), (3, "50".to_owned()));
    assert_eq!(totals(&acme, "state:open").0, 0);
    let written_off = list(&acme, "state:written-off");
    let reasons: Vec<_> =
        written_off["items"].as_array().unwrap().iter().map(|row| &row["write_off"]["reason"]).collect();
    assert_eq!(reasons, ["canceled", "old"]);
    let month = written_off["items"][0]["at"].as_str().unwrap().get(..7).unwrap();
    assert_eq!(totals(&acme, &format!("state:written-off month:{month}")), (2, "30".to_owned()));
    assert_eq!(totals(&acme, "state:written-off month:2020-01").0, 0);
    assert_eq!(list(&acme, "2")["items"][0]["decision"], "written_off");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn one_payment_is_dropped_in_the_browser_after_an_approver_has_refused_its_file() -> anyhow::Result<()> {
    let acme = ApiHost::of(bank("", "approval = true").await?, "").await?;
    acme.create("pay");
    acme.until("waybill job explain pay", "approv").await?;
    let approver = acme.client("bob --role approver").environment();
    acme.until(&format!("{approver} waybill job give-up pay --reason 'take out Payee 3'"), "hold").await?;
    assert_eq!(totals(&acme, "job:pay"), (4, "100".to_owned()));
    browse(&acme, &acme.admin.url, &acme.admin.token, "droppedPayment");
    assert_eq!(totals(&acme, "state:written-off"), (1, "30".to_owned()));
    let refused = acme.details("pay")["job"].as_str().unwrap().to_owned();
    acme.run("waybill job retry pay --reason corrected").says(0, &["3 rows (total 70 EUR)"]);
    let ready =
        async || Ok(acme.admin.get("/v1/jobs/pay/files").json["checksum_to_approve"].as_str().map(str::to_owned));
    let checksum = waybill_tests::wait::until("the rebuilt file", ready).await?;
    acme.ok(&format!("{approver} waybill job approve pay --checksum {checksum} --reason right"));
    acme.until("waybill job explain pay --full", "code Completed").await?;
    assert_eq!(ids(&acme, "pay"), [1, 2, 4]);
    assert_eq!(
        acme.ok(&format!("waybill job explain {refused} --json")).json()["last_decision"]["reason"],
        "corrected"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_values_of_a_row_are_no_more_visible_than_its_encrypted_file() -> anyhow::Result<()> {
    let acme = bank("find_by = ['number']", "").await?;
    acme.ok("umask 077; echo secret >partners/acme/password");
    acme.edit(DESTINATIONS, "tenant = ", "zip_password_file = 'password'\nsettings = { compress = 'zip' }\ntenant = ");
    let acme = ApiHost::of(acme, "").await?;
    acme.delivered("a").await?;
    refuse(&acme, "a", "PART", &[(2, "AC04")]).await?;
    let id = |key: u32| list(&acme, &key.to_string())["items"][0]["id"].as_str().unwrap().to_owned();
    let values = |search: Option<&str>| {
        let body = json!({ "job": "a", "row_ids": [id(1), id(2)], "search": search });
        acme.admin.post("/v1/destinations/acme/row-values", &body).is(200, &[]).json["values"][0].clone()
    };
    assert_eq!(values(None)["rows"], json!({ id(2): ["2", "20", "PO-4712"] }));
    assert_eq!(values(Some("PO-4711"))["rows"][id(1)], json!(["1", "10", "PO-4711"]));
    assert_eq!(values(Some("PO-4713"))["rows"].get(id(1)), None);
    for page in ["/jobs/a".to_owned(), "/rows?format=csv".to_owned(), format!("/rows/{}", id(2))] {
        assert!(!acme.admin.get(&page).is(200, &["PO-4712"]).text.contains("Payee"), "{page}");
    }
    let unsearched = acme.admin.get(&format!("/rows/{}", id(1))).is(200, &["encrypted"]).text;
    assert!(!unsearched.contains("PO-4711") && !unsearched.contains("10 EUR"));
    acme.ok("pg_dump --exclude-schema source $DB").omits(&["PO-4711", "Payee"]);

    let reader = acme.client("visitor --role reader");
    reader.get("/v1/rows/list?search=state:refused").is(403, &["downloader"]);
    let found = reader.get("/v1/rows/list?search=PO-4712").is(200, &["refused"]);
    assert!(found.json["sums"] == json!([]) && !found.text.contains("AC04"), "{}", found.text);
    Ok(())
}

/// The rows of each figure of a job, such as `open 2`.
fn figures(acme: &ApiHost, key: &str) -> Vec<String> {
    let story = acme.ok(&format!("waybill job explain {key} --json")).json();
    let in_words = |one: &Value| format!("{} {}", one["figure"].as_str().unwrap(), one["rows"]);
    story["refusals"].as_array().unwrap().iter().map(in_words).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn closing_a_dispute_writes_no_row_off_and_the_other_rows_stay_accepted() -> anyhow::Result<()> {
    let acme = ApiHost::of(bank("", "").await?, "").await?;
    acme.delivered("a").await?;
    refuse(&acme, "a", "PART", &[(1, "AC06"), (2, "AC04")]).await?;
    acme.ok("waybill job give-up a --only 1 --reason 'paid by hand'");
    let accepted = [1, 2]
        .map(|id| format!("<TxInfAndSts><OrgnlEndToEndId>{id}</OrgnlEndToEndId><TxSts>ACSC</TxSts></TxInfAndSts>"));
    let report = format!(
        "<Document xmlns='urn:iso:std:iso:20022:tech:xsd:pain.002.001.10'><CstmrPmtStsRpt><OrgnlGrpInfAndSts>\
         <OrgnlMsgId>a</OrgnlMsgId></OrgnlGrpInfAndSts><OrgnlPmtInfAndSts><OrgnlPmtInfId>1</OrgnlPmtInfId>{}\
         </OrgnlPmtInfAndSts></CstmrPmtStsRpt></Document>",
        accepted.concat()
    );
    answer(&acme, "later.xml", report).await?;
    acme.until("waybill job explain a", "resend nothing until you know").await?;
    assert_eq!(figures(&acme, "a"), ["open 2", "refused 2"]);
    assert_eq!((totals(&acme, "state:open").0, totals(&acme, "state:written-off").0), (2, 0));
    assert_eq!(acme.ok("waybill job explain a --json").json()["keyed_rows"]["sums"][0]["accepted"], "70");

    acme.ok("waybill job give-up a --reason asked");
    assert_eq!(figures(&acme, "a"), ["refused 2", "written_off 1"]);
    assert_eq!((totals(&acme, "state:open").0, totals(&acme, "state:written-off")), (0, (1, "10".to_owned())));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_row_that_waits_after_an_approvers_refusal_is_open_and_is_not_called_missed() -> anyhow::Result<()> {
    let acme = bank("", "").await?;
    let host = acme.host().await?;
    acme.delivered("a").await?;
    refuse(&acme, "a", "PART", &[(1, "AC06"), (2, "AC04")]).await?;
    acme.ok("waybill job give-up a --only 1 --reason canceled; waybill row resend acme 1 --reason 'wanted after all'");
    acme.ok("waybill job retry a --only 2 --reason corrected");
    host.stop();
    acme.edit(DESTINATIONS, "[destination.rules]", "[destination.rules]\napproval = true");
    let acme = ApiHost::of(acme, "").await?;
    acme.create("b");
    acme.until("waybill job explain b --json", "checksum").await?;
    let approver = acme.client("bob --role approver").environment();
    acme.until(&format!("{approver} waybill job give-up b --reason 'not today'"), "hold").await?;

    acme.run("waybill status").says(4, &["not today"]).omits(&["missed rows"]);
    assert_eq!(totals(&acme, "state:open"), (2, "30".to_owned()));
    assert_eq!(list(&acme, "state:open")["selectable"], 2);
    assert_eq!(totals(&acme, "job:a state:open"), (1, "20".to_owned()));
    assert_eq!(figures(&acme, "a"), ["open 1", "refused 2", "unsent 1"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_new_version_of_a_row_does_not_undo_its_write_off() -> anyhow::Result<()> {
    let acme = bank("", "").await?;
    acme.edit(DESTINATIONS, "send = 'once'", "send = 'changes'");
    let acme = ApiHost::of(acme, "").await?;
    acme.delivered("a").await?;
    refuse(&acme, "a", "PART", &[(1, "AC06"), (2, "AC04"), (3, "AC04")]).await?;
    sql(&acme, "UPDATE source.payments SET payee = 'Corrected' WHERE id = 3");
    assert_eq!(next_file(&acme, "b").await?, [3]);
    acme.ok("waybill job give-up a --only 1 --reason single; waybill job give-up a --rows written-off --reason rest");
    sql(&acme, "UPDATE source.payments SET payee = 'Changed' WHERE id < 3");
    assert_eq!(next_file(&acme, "c").await?, [1, 2]);
    assert_eq!(totals(&acme, "job:a state:written-off"), (2, "30".to_owned()));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_key_of_a_retried_file_finds_its_rows() -> anyhow::Result<()> {
    let acme = ApiHost::of(bank("", "").await?, "").await?;
    acme.unsent("monday").await?;
    acme.ok("waybill job retry monday --reason fixed --wait");
    refuse(&acme, "monday", "PART", &[(1, "AC04")]).await?;
    assert_eq!(totals(&acme, "job:monday").0, 1);
    Ok(())
}
