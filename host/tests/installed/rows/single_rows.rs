//! Finding a single row by a familiar value such as its order number, reading its history, and deciding about that row alone.

use serde_json::{Value, json};
use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::{ApiHost, SftpPartner};

use super::{DESTINATIONS, MANIFEST, dump_while_stopped, edited, lines, next_file, payments, sql, state, with_margin};
use crate::answers::{answer, read_answers};
use crate::database::recoveries::{recover, restore};
use crate::http::console::browse;

const AMOUNTS: &str = "amount = 'amount'\ncurrency = 'EUR'\nrow_key =";

/// Four payments with payees and order numbers, to a bank that answers with status reports.
pub(super) async fn bank(find_by: &str, rules: &str) -> anyhow::Result<SftpPartner> {
    let acme = payments(&[KEEPS], "once", rules).await?;
    sql(&acme, "INSERT INTO source.payments VALUES (3), (4); UPDATE source.payments SET amount = 10 * id");
    sql(&acme, "ALTER TABLE source.payments ADD payee text, ADD number text");
    sql(&acme, "UPDATE source.payments SET payee = 'Payee ' || id, number = 'PO-' || 4710 + id");
    acme.edit(DESTINATIONS, "id, amount", "id, amount, payee, number");
    acme.edit(DESTINATIONS, "row_key =", &format!("{find_by}\n{AMOUNTS}"));
    read_answers(&acme, "builtin = 'pain002'\nname = 'out/*.xml'", "")?;
    Ok(acme)
}

/// The bank refuses these payments of a file, each with its code, and accepts the others.
pub(super) async fn refuse(
    acme: &SftpPartner,
    key: &str,
    status: &str,
    refusals: &[(u32, &str)],
) -> anyhow::Result<()> {
    let refusal = |all: String, (id, code): &(u32, &str)| {
        format!(
            "{all}<TxInfAndSts><OrgnlEndToEndId>{id}</OrgnlEndToEndId><TxSts>RJCT</TxSts>\
             <StsRsnInf><Rsn><Cd>{code}</Cd></Rsn></StsRsnInf></TxInfAndSts>"
        )
    };
    let report = format!(
        "<Document xmlns='urn:iso:std:iso:20022:tech:xsd:pain.002.001.10'><CstmrPmtStsRpt><OrgnlGrpInfAndSts>\
         <OrgnlMsgId>{key}</OrgnlMsgId><GrpSts>{status}</GrpSts></OrgnlGrpInfAndSts><OrgnlPmtInfAndSts>\
         <OrgnlPmtInfId>1</OrgnlPmtInfId>{}</OrgnlPmtInfAndSts></CstmrPmtStsRpt></Document>",
        refusals.iter().fold(String::new(), refusal)
    );
    answer(acme, &format!("{key}.xml"), report).await.map(drop)
}

fn row(acme: &SftpPartner, name: &str) -> Value {
    acme.ok(&format!("waybill row find {name} --json")).json()["rows"][0].clone()
}

fn kinds(row: &Value) -> Vec<&str> {
    row["story"].as_array().unwrap().iter().map(|entry| entry["kind"].as_str().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn finance_finds_an_order_retries_one_payment_drops_another_and_resends_a_lost_file() -> anyhow::Result<()> {
    let acme = ApiHost::of(bank("find_by = ['number']", "").await?, "").await?;
    acme.delivered("monday").await?;
    refuse(&acme, "monday", "PART", &[(2, "AC04"), (3, "AM05")]).await?;
    sql(&acme, "UPDATE source.payments SET payee = '=Corrected' WHERE id = 2");
    browse(&acme, &acme.admin.url, &acme.admin.token, "finance");
    acme.delivered("tuesday").await?;
    assert_eq!(lines(&acme, "tuesday").len(), 1);
    assert!(lines(&acme, "tuesday")[0].starts_with("2,20,"));

    assert!(acme.server.collect("/tuesday.csv"));
    browse(&acme, &acme.admin.url, &acme.admin.token, "lostFile");
    assert_eq!(next_file(&acme, "wednesday").await?, [2]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn each_refused_row_gets_its_own_decision_and_a_write_off_survives_a_restore() -> anyhow::Result<()> {
    let acme = bank("", "").await?;
    let host = acme.host().await?;
    acme.delivered("a").await?;
    refuse(&acme, "a", "PART", &[(1, "AC06"), (2, "AC04"), (3, "AM05")]).await?;
    let host = dump_while_stopped(&acme, host).await?;
    let rows = acme.ok("waybill job answers a --json").json()["rows"].clone();
    let duplicate = &rows["items"][2];
    assert_eq!((&duplicate["reason_code"]["code"], &duplicate["amount"]), (&json!("AM05"), &json!("30")));
    assert_eq!(rows["values"][0]["rows"][duplicate["id"].as_str().unwrap()], json!(["3", "30", "Payee 3", "PO-4713"]));
    acme.run("waybill job answers a --csv")
        .says(0, &[r#"2,20,"EUR","refused (RJCT)","AC04","The account is closed.""#]);

    let plan = |command: &str| acme.ok(&format!("waybill job {command} --dry-run --json")).json()["plan"].clone();
    assert_eq!((&plan("retry a")["duplicates"], &plan("retry a --only 2")["duplicates"]), (&json!(1), &json!(0)));
    assert_eq!(plan("retry a --only 1 --only 2")["sent"]["sums"][0]["amount"], "30");
    assert_eq!(plan("give-up a --only 3")["written_off"]["sums"][0]["amount"], "30");
    for verb in ["retry", "give-up"] {
        acme.run(&format!("waybill job {verb} a --only 2 --only 4 --reason why")).says(4, &["NoSuchRow", "“4”"]);
    }
    acme.run("waybill job give-up a --only 3 --rows owed --reason why").says(2, &["written off"]);

    acme.ok("waybill job give-up a --only 3 --reason 'paid last week'");
    acme.run("waybill job retry a --only 3 --reason why").says(4, &["NoSuchRow"]);
    acme.ok("echo 2 >keys; waybill job retry a --keys keys --reason 'a new account'");
    assert_eq!((next_file(&acme, "b").await?, state(&acme, "a").as_str()), (vec![2], "rows_refused"));
    assert_eq!(row(&acme, "1")["next_step"]["can_retry"], true);
    acme.ok("waybill job give-up a --only 1 --reason 'paid by hand'");
    let story = acme.ok("waybill job explain a --json").json();
    assert_eq!((&story["standing"]["written_off_rows"], &story["standing"]["released_rows"]), (&json!(2), &json!(1)));
    assert_eq!((&story["recommended"], &story["last_decision"]["reason"]), (&Value::Null, &json!("paid by hand")));
    assert_eq!(kinds(&row(&acme, "2")), ["file", "refusal", "decision", "file"]);
    assert_eq!(kinds(&row(&acme, "4")), ["file", "answer"]);
    assert_eq!(row(&acme, "3")["standing"], "written_off");
    acme.until("waybill status", "Nothing needs attention").await?;
    host.stop();

    let _host = restore(&acme).await?;
    recover(&acme).says(0, &["2 rows as written off"]);
    assert_eq!([1, 3].map(|id| row(&acme, &id.to_string())["standing"].clone()), ["written_off", "written_off"]);
    acme.run("waybill audit --action decisions").says(0, &["may be missing", "paid by hand", "a new account"]);
    sql(&acme, "INSERT INTO source.payments VALUES (5)");
    assert_eq!(next_file(&acme, "c").await?, [5]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_rows_of_a_wholly_refused_file_can_be_decided_one_by_one() -> anyhow::Result<()> {
    let acme = bank("", "keep_files = '30d'").await?;
    let _host = acme.host().await?;
    acme.delivered("a").await?;
    refuse(&acme, "a", "RJCT", &[(3, "AM05")]).await?;
    acme.until("waybill job explain a --json", r#""state": "contradicted""#).await?;
    acme.ok("waybill job give-up a --only 1 --reason canceled");
    acme.run("waybill job resend a --name copy.csv --reason asked").says(4, &["RowsMovedOn", "--anyway"]);
    let plan = |command: &str| acme.ok(&format!("waybill job {command} --dry-run --json")).json()["plan"].clone();
    assert_eq!(plan("retry a")["duplicates"], 1);
    // The first step asks the partner, the retry names that condition, and no new job is offered, as it would be empty.
    let steps = acme.ok("waybill job explain a --json").json()["next"].as_array().unwrap().clone();
    let step = |kind: &str| steps.iter().find(|step| step["action"]["kind"] == kind);
    assert!(steps[0]["action"].is_null() && step("create").is_none(), "{steps:?}");
    assert_eq!(step("release_rows").unwrap()["condition"], "not_processed");
    assert_eq!(plan("settle a --outcome not-delivered --reason refused --evidence a.xml")["sent"]["count"], 3);
    acme.ok("waybill job retry a --only 2 --reason corrected");
    assert_eq!((next_file(&acme, "b").await?, state(&acme, "a").as_str()), (vec![2], "contradicted"));
    acme.until("waybill job give-up a --only 3 --only 4 --reason canceled", "2 refused rows").await?;
    assert_eq!(state(&acme, "a"), "dismissed");
    acme.run("waybill row find 4").says(0, &["wrote it off", "canceled"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_row_that_is_accepted_after_its_write_off_is_disputed() -> anyhow::Result<()> {
    let acme = bank("", "").await?;
    let _host = acme.host().await?;
    acme.delivered("a").await?;
    refuse(&acme, "a", "PART", &[(1, "AC06"), (2, "AC04")]).await?;
    acme.ok("waybill job give-up a --only 1 --reason 'paid by hand'");
    acme.ok("waybill job retry a --only 2 --reason corrected; echo 2 >keys; waybill row skip acme --keys keys --reason canceled");
    acme.run("waybill job answers a").omits(&["retried"]);

    let report = "<Document xmlns='urn:iso:std:iso:20022:tech:xsd:pain.002.001.10'><CstmrPmtStsRpt><OrgnlGrpInfAndSts>\
         <OrgnlMsgId>a</OrgnlMsgId></OrgnlGrpInfAndSts><OrgnlPmtInfAndSts><OrgnlPmtInfId>1</OrgnlPmtInfId><TxInfAndSts>\
         <OrgnlEndToEndId>1</OrgnlEndToEndId><TxSts>ACSC</TxSts></TxInfAndSts></OrgnlPmtInfAndSts></CstmrPmtStsRpt></Document>";
    answer(&acme, "later.xml", report).await?;
    acme.until("waybill job explain a", "resend nothing until you know").await?;
    acme.run("waybill row find 1").says(0, &["they may have it twice"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_purge_does_not_reopen_a_refusal_that_was_decided() -> anyhow::Result<()> {
    let acme = with_margin("once", "", "keep_rows = '90d'").await?;
    read_answers(&acme, "builtin = 'pain002'\nname = 'out/*.xml'", "")?;
    let _host = acme.host().await?;
    acme.delivered("a").await?;
    refuse(&acme, "a", "PART", &[(2, "AC04")]).await?;
    acme.ok("waybill job give-up a --only 2 --reason canceled");
    for key in ["b", "c"] {
        acme.delivered(key).await?;
        acme.database.pass("100 days").await?;
    }
    let purged = acme.ok("waybill purge --admin-url $DB --json").json();
    assert_eq!([&purged["rows"], &purged["kept_keys"]], [1, 0]);
    assert_eq!(acme.ok("waybill job answers a --json").json()["standing"]["needs_person"], false);
    assert_eq!(row(&acme, "2")["standing"], "written_off");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_invalid_row_is_found_by_its_number_and_can_be_given_up_alone() -> anyhow::Result<()> {
    let acme = bank("find_by = ['number']\nbad_rows = 'hold'", "").await?;
    acme.edit(MANIFEST, "[options]", "[options]\nencoding = 'iso-8859-1'");
    sql(&acme, "UPDATE source.payments SET payee = chr(26085) WHERE id > 2");
    let acme = ApiHost::of(acme, "").await?;
    assert_eq!(next_file(&acme, "a").await?, [1, 2]);
    let unsent = acme.admin.get("/v1/rows?key=PO-4713").is(404, &["NoSuchRow", "invalid"]).json;
    let id = unsent["about"]["unsent_rows"][0]["id"].as_str().unwrap();
    acme.admin.get(&format!("/rows/{id}")).is(200, &["Give up this row", "PO-4713", "The error"]);
    let for_reader = acme.client("visitor --role reader").get(&format!("/v1/rows?id={id}")).is(404, &["invalid"]);
    assert!(unsent.to_string().contains("quoted") && !for_reader.text.contains("quoted"));
    acme.admin.get("/jobs/a").is(200, &["PO-4713", "PO-4714", "30 EUR", "Give up selected"]);

    acme.run("waybill job answers a").says(0, &["invalid, and not sent", "PO-4713"]);
    acme.run("waybill job retry a --only 3 --reason why").says(4, &["NoSuchRow"]);
    acme.ok("waybill job give-up a --only 3 --reason canceled");
    assert_eq!(state(&acme, "a"), "rows_owed");
    sql(&acme, "UPDATE source.payments SET payee = 'Corrected'");
    assert_eq!((next_file(&acme, "b").await?, state(&acme, "a").as_str()), (vec![4], "delivered"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_search_says_what_it_can_find_and_a_balance_makes_older_rows_findable() -> anyhow::Result<()> {
    let acme = bank("", "").await?;
    let host = acme.host().await?;
    acme.delivered("a").await?;
    acme.run("waybill row find PO-4711").refuses(3, "NoSuchRow").says(3, &["found by id (since 20", "find_by"]);
    let _host = edited(&acme, host, "row_key =", "find_by = ['number']\nrow_key =").await?;
    sql(&acme, "INSERT INTO source.payments (id, number) VALUES (5, 'PO-4715'), (6, NULL)");
    assert_eq!(next_file(&acme, "b").await?, [5, 6]);
    assert_eq!(row(&acme, "po-4715")["id"], row(&acme, "5")["id"]);
    acme.run("waybill row find PO-4711").says(3, &["number (since 20", "balance"]);
    acme.ok("waybill partner balance acme");
    assert_eq!(row(&acme, "number=PO-4711")["history"][0]["delivery_key"], "a");
    acme.ok("pg_dump --exclude-schema source $DB").omits(&["PO-4711", "po-4711"]);

    acme.edit(DESTINATIONS, "['number']", "['numbre']");
    assert!(acme.run("waybill partner check acme").said.contains("its `find_by` names the column \"numbre\""));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn partner_add_lets_a_table_be_searched_by_its_unique_columns() -> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "once", "").await?;
    sql(&acme, "CREATE TABLE source.orders (id serial PRIMARY KEY, number text UNIQUE, a text, b text, UNIQUE (a, b))");
    acme.ok(
        "mkdir inbox; waybill partner add shop --to inbox --from-env DB --table source.orders --all-rows --no-input",
    );
    assert!(acme.read("partners/shop/destinations.toml")?.contains("find_by = [\"number\"]"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_lost_file_that_was_not_kept_is_sent_again_with_todays_values() -> anyhow::Result<()> {
    let acme = payments(&[], "once", "").await?;
    acme.edit(DESTINATIONS, "row_key =", AMOUNTS);
    let _host = acme.host().await?;
    acme.delivered("a").await?;
    assert!(acme.server.collect("/a.csv"));
    acme.ok("waybill job look a");
    let story = acme.ok("waybill job explain a --json").json();
    assert!(story["check_result"].as_str().unwrap().contains("no file with that name"), "{story}");
    assert!(story["next"].as_array().unwrap().iter().any(|step| step["action"]["kind"] == "resend_rows"), "{story}");

    acme.run("waybill job resend a --reason lost").says(4, &["NotKept", "--build-anew"]);
    acme.run("waybill job resend a --build-anew --dry-run").says(0, &["2 rows (total 20 EUR)", "today's values"]);
    sql(&acme, "UPDATE source.payments SET amount = 11 WHERE id = 1");
    acme.ok("waybill job resend a --build-anew --reason lost");
    acme.delivered("b").await?;
    assert_eq!(lines(&acme, "b"), ["1,11", "2,10"]);
    // Its rows now count as sent by the second file, so repeating the command cannot send them a third time.
    acme.run("waybill job resend a --build-anew --reason lost").says(4, &["RowsMovedOn"]);
    Ok(())
}
