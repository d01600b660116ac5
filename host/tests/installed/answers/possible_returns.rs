//! An entry that may be a bank's return needs a person's decision, and is shown on its payment until then.

use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::{ApiHost, SftpPartner};

use super::answer;
use super::returns::{ach_return, bank};
use super::shared_account::notification;
use crate::rows::{sql, state};

const POSSIBLE: &str = "A possible return awaits a decision";
const UUID: &str = "0b6e6a52-6d3f-4a8e-9d0c-3f6d1c9a00f";

async fn sepa() -> anyhow::Result<SftpPartner> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    bank(&acme, "sepa", "pain.001.xml.j2", "once")?;
    Ok(acme)
}

/// The report on the first file, which refuses the payments with these ids and accepts the others.
fn status(refused: &[&str]) -> String {
    let result = if refused.is_empty() { "ACSC" } else { "PART" };
    let payment = |id| format!("<TxInfAndSts><OrgnlEndToEndId>{id}</OrgnlEndToEndId><TxSts>RJCT</TxSts></TxInfAndSts>");
    format!(
        "<Document xmlns='urn:iso:std:iso:20022:tech:xsd:pain.002.001.10'><CstmrPmtStsRpt><OrgnlGrpInfAndSts>\
         <OrgnlMsgId>ALDER-000001</OrgnlMsgId><GrpSts>{result}</GrpSts></OrgnlGrpInfAndSts><OrgnlPmtInfAndSts>\
         <OrgnlPmtInfId>ALDER-000001-1</OrgnlPmtInfId>{}</OrgnlPmtInfAndSts></CstmrPmtStsRpt></Document>",
        refused.iter().map(payment).collect::<Vec<_>>().concat()
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_credit_that_quotes_our_id_in_a_reference_or_across_two_lines_needs_a_person() -> anyhow::Result<()> {
    let acme = sepa().await?;
    let _host = acme.host().await?;
    acme.delivered("first").await?;
    let texts = [
        "<Strd><CdtrRefInf><Ref>R-1001</Ref></CdtrRefInf></Strd>",
        "<Ustrd>EREF+R-10</Ustrd><Ustrd>01SVWZ+Back</Ustrd>",
    ];
    for (text, count) in texts.into_iter().zip(1..) {
        let credit = notification(&[&format!("CRDT RCDT ESCT 10 NOTPROVIDED <RmtInf>{text}</RmtInf>")]);
        answer(&acme, &format!("return-{count}.xml"), credit).await?;
        assert_eq!(acme.count("answers WHERE needs_person"), count);
    }
    acme.run("waybill row find R-1001").says(0, &[POSSIBLE]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_reversed_and_repeated_booking_is_not_counted_as_a_return() -> anyhow::Result<()> {
    let acme = sepa().await?;
    let _host = acme.host().await?;
    acme.delivered("first").await?;
    let debit = "DBIT ICDT ESCT 10 R-1001";
    let entries = notification(&[debit, "CRDT ICDT ESCT 10 R-1001", debit])
        .replace("CRDT</CdtDbtInd>", "CRDT</CdtDbtInd><RvslInd>true</RvslInd>");
    let id = answer(&acme, "return-1.xml", entries).await?;
    assert_eq!((state(&acme, "first").as_str(), acme.count("answers WHERE needs_person")), ("delivered", 1));
    acme.run("waybill row find R-1001").says(0, &[POSSIBLE, "reversal without a reason"]).omits(&["returned it"]);
    acme.explain("first").says(0, &[POSSIBLE]).omits(&["job retry"]);

    acme.ok(&format!("waybill answer dismiss {id} --reason 'the bank booked it again'"));
    acme.ok("waybill row find R-1001; waybill job explain first").omits(&["possible return"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_credit_that_quotes_our_id_only_in_its_text_needs_a_person() -> anyhow::Result<()> {
    let acme = sepa().await?;
    sql(
        &acme,
        "INSERT INTO source.payments SELECT '2027', name, 30, routing, account, iban, '' FROM source.payments LIMIT 1",
    );
    let _host = acme.host().await?;
    acme.delivered("first").await?;
    let ordinary = notification(&[
        "DBIT ICDT ESCT 10 R-1001 <AddtlTxInf>EREF+R-1001</AddtlTxInf>",
        "CRDT RCDT ESCT 75 NOTPROVIDED <AddtlTxInf>Invoice:R-1002</AddtlTxInf>",
        "CRDT XTND NTAV 99 NOTPROVIDED <AddtlTxInf>Interest:2027</AddtlTxInf>",
    ]);
    answer(&acme, "return-0.xml", ordinary).await?;
    assert_eq!(acme.count("answers WHERE needs_person"), 0);

    let text = "CRDT XTND NTAV 17 NOTPROVIDED <RmtInf><Ustrd>RUECKUEBERWEISUNG,EREF+R-1002,AC04</Ustrd></RmtInf>";
    let id = answer(&acme, "return-1.xml", notification(&[text])).await?;
    assert_eq!(acme.count("answers WHERE needs_person"), 1);
    acme.run("waybill row find R-1002").says(0, &[POSSIBLE, "EREF+R-1002", "only R-1002 in the entry's text"]);
    acme.ok(&format!("waybill answer tie {id} --job first --reason asked"));
    acme.run("waybill row find R-1002").says(0, &["returned it"]).omits(&[POSSIBLE]);

    let without_details =
        notification(&["CRDT XTND NTAV 30"]).replace("</Ntry>", "<AddtlNtryInf>Return of 2027.</AddtlNtryInf></Ntry>");
    answer(&acme, "return-2.xml", without_details).await?;
    acme.run("waybill row find 2027").says(0, &[POSSIBLE]);

    // An entry with the id in both places needs one decision.
    answer(&acme, "return-3.xml", notification(&["CRDT XTND NTAV 10 R-1001 <AddtlTxInf>R-1001</AddtlTxInf>"])).await?;
    acme.explain("first").says(0, &["2 possible returns"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_return_that_awaits_a_decision_is_shown_on_its_job_and_its_row() -> anyhow::Result<()> {
    let acme = ApiHost::of(sepa().await?, "").await?;
    let reader = acme.client("visitor --role reader");
    acme.delivered("first").await?;
    answer(&acme, "status-1.xml", status(&[])).await?;
    let id = answer(&acme, "return-1.xml", notification(&["CRDT ICDT RRTN 17.50 R-1002"])).await?;

    for command in ["row find R-1002", "job explain first", "job answers first"] {
        acme.run(&format!("waybill {command}")).says(0, &[POSSIBLE, &id]);
        acme.run(&format!("{} waybill {command}", reader.environment())).says(0, &[POSSIBLE]).omits(&["17.50 USD"]);
    }
    acme.ok("waybill row find R-1001").omits(&[POSSIBLE]);
    acme.explain("first").says(0, &["2 of 2 accepted, with 1 possible return", "Review the answer"]);
    acme.run("waybill job answers first").says(0, &["return-1.xml", "amount differs", "R-1002", "17.50 USD"]);
    acme.run("printf 'R-1002\n' >keys; waybill row find --keys keys --destination acme").says(0, &[&id]);
    let record = &acme.ok("waybill row find R-1002 --json").json()["rows"][0]["history"][0]["unmatched"];
    assert!(record["answer"] == id.as_str() && record["quoted"][0] == "R-1002", "{record}");
    let answers = reader.get("/v1/jobs/first/answers");
    assert_eq!([answers.at("/standing/unmatched_answer"), answers.at("/unmatched/0/answer")], [id.as_str(); 2]);
    acme.admin.get("/jobs/first").is(200, &["1 possible return", "return-1.xml", "Show the records to review"]);
    acme.admin.get("/jobs?q=R-1002").is(200, &[POSSIBLE, "20.00 USD"]);
    acme.admin
        .get(&format!("/rows/{}", acme.admin.get("/v1/rows?key=R-1002").at("/rows/0/id")))
        .is(200, &["17.50 USD"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_ach_return_with_an_altered_id_is_shown_on_the_payment_that_has_its_trace_number() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    bank(&acme, "nacha", "ach.txt.j2", "once")?;
    let _host = acme.host().await?;
    acme.delivered("first").await?;
    let id = answer(&acme, "return-1", ach_return(2).replace("R-1002", "001002")).await?;
    acme.run(&format!("waybill answer show {id}")).says(0, &["(first)"]).omits(&["matches no file"]);
    acme.run("waybill row find R-1002").says(0, &[POSSIBLE, "091000010000002, 001002"]);
    acme.ok("waybill row find R-1001").omits(&[POSSIBLE]);
    acme.ok(&format!("waybill answer tie {id} --job first --reason 'the bank has padded the id'"));
    acme.run("waybill row find R-1002").says(0, &["returned it (R23)"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn payments_with_uuid_keys_are_matched_and_an_unknown_id_is_reported_as_unknown() -> anyhow::Result<()> {
    let acme = sepa().await?;
    sql(&acme, &format!("UPDATE source.payments SET id = '{UUID}' || right(id, 1)"));
    let _host = acme.host().await?;
    acme.delivered("first").await?;
    let [one, two] = [1, 2].map(|number| format!("{UUID}{number}").replace('-', ""));
    let file = String::from_utf8(acme.server.read("/first.csv").unwrap())?;
    assert!(file.contains(&format!("<EndToEndId>{one}</EndToEndId>")), "{file}");

    answer(&acme, "status-1.xml", status(&[&one])).await?;
    acme.run(&format!("waybill row find {UUID}1")).says(0, &["refused it (RJCT)"]);
    answer(&acme, "return-1.xml", notification(&[&format!("CRDT ICDT RRTN 20 {two}")])).await?;
    acme.run(&format!("waybill row find {two}")).says(0, &["returned it (RRTN)"]);
    assert_eq!(acme.count("answers WHERE needs_person"), 0);

    answer(&acme, "status-2.xml", status(&[&one, "X-7"])).await?;
    acme.explain("first").says(0, &["1 id that no row of the file has"]);
    acme.run("waybill job answers first").says(0, &["X-7  refused (RJCT), but no row of the file has this id"]);

    sql(&acme, "UPDATE source.payments SET id = 'payment-' || id");
    acme.create("second");
    acme.until("waybill job explain second", "shorten the id to 35 characters in the query").await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_return_belongs_to_the_file_that_paid_the_row_and_moves_no_date_of_acceptance() -> anyhow::Result<()> {
    let acme = sepa().await?;
    let _host = acme.host().await?;
    let first = acme.delivered("first").await?;
    answer(&acme, "status-1.xml", status(&["R-1001"])).await?;
    acme.ok("waybill job retry first --reason corrected");
    sql(
        &acme,
        "INSERT INTO source.payments SELECT 'R-1003', name, 30, routing, account, iban, '' FROM source.payments LIMIT 1",
    );
    acme.delivered("second").await?;
    answer(&acme, "status-2.xml", status(&[]).replace("000001", "000002")).await?;
    let story = |key: &str| acme.ok(&format!("waybill row find {key} --json")).json()["rows"][0]["story"].clone();
    let (paid, other) = (story("R-1001"), story("R-1003"));

    // The amount is wrong, so a person must match this one.
    let unclear = answer(&acme, "return-1.xml", notification(&["CRDT ICDT RRTN 9.50 R-1001"])).await?;
    acme.run(&format!("waybill answer tie {unclear} --job {first} --reason guess")).says(4, &["never paid"]);
    acme.ok(&format!("waybill answer dismiss {unclear} --reason 'not ours'"));

    answer(&acme, "return-2.xml", notification(&["CRDT ICDT RRTN 10 R-1001"])).await?;
    assert_eq!((state(&acme, "second").as_str(), acme.count("answers WHERE needs_person")), ("rows_refused", 0));
    assert_eq!(story("R-1003"), other);
    let returned = story("R-1001");
    let (last, earlier) = returned.as_array().unwrap().split_last().unwrap();
    let dates = |entries: &[serde_json::Value]| entries.iter().map(|one| one["at"].clone()).collect::<Vec<_>>();
    assert_eq!((dates(earlier), last["kind"].as_str()), (dates(paid.as_array().unwrap()), Some("return")));

    // Nothing shows whether a further return is a copy of that one.
    acme.ok("waybill job retry second --reason 'a new account'");
    acme.delivered("third").await?;
    answer(&acme, "status-3.xml", status(&[]).replace("000001", "000003")).await?;
    answer(&acme, "return-3.xml", notification(&["CRDT ICDT RRTN 10.00 R-1001"])).await?;
    assert_eq!((state(&acme, "third").as_str(), acme.count("answers WHERE needs_person")), ("delivered", 1));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_return_with_our_id_in_capitals_is_a_possible_one_and_matching_it_shows_its_effect_first()
-> anyhow::Result<()> {
    let acme = sepa().await?;
    sql(&acme, &format!("UPDATE source.payments SET id = '{UUID}' || right(id, 1)"));
    let _host = acme.host().await?;
    acme.delivered("first").await?;
    answer(&acme, "status-1.xml", status(&[])).await?;
    let quoted = format!("{UUID}2").replace('-', "").to_uppercase();
    let id = answer(&acme, "return-1.xml", notification(&[&format!("CRDT ICDT RRTN 20 {quoted}")])).await?;
    let row = || acme.run(&format!("waybill row find {UUID}2"));
    row().says(0, &[POSSIBLE]);
    acme.explain("first").says(0, &[POSSIBLE]);

    let tie = format!("waybill answer tie {id} --job first --reason asked");
    acme.run(&format!("{tie} --dry-run")).says(0, &["Nothing was changed", "cannot be undone", "1 of 2"]);
    row().says(0, &[POSSIBLE]);
    acme.run(&tie).says(0, &["1 of 2"]);
    row().says(0, &["returned it"]).omits(&[POSSIBLE]);
    Ok(())
}
