//! Waybill reports a row as accepted only if the partner's answer shows that it was.

use waybill_tests::sftp_partner::KEEPS;

use super::{BY_FILE, answer, read_answers};
use crate::rows::{ids, payments, sql};

fn report(file: &str, of_file: &str, of_block: &str) -> String {
    format!(
        "<Document xmlns='urn:iso:std:iso:20022:tech:xsd:pain.002.001.10'><CstmrPmtStsRpt>
         <OrgnlGrpInfAndSts><OrgnlMsgId>{file}</OrgnlMsgId>{of_file}</OrgnlGrpInfAndSts>
         <OrgnlPmtInfAndSts><OrgnlPmtInfId>block</OrgnlPmtInfId>{of_block}</OrgnlPmtInfAndSts></CstmrPmtStsRpt></Document>"
    )
}

fn count(payments: u32, status: &str) -> String {
    format!("<NbOfTxsPerSts><DtldNbOfTxs>{payments}</DtldNbOfTxs><DtldSts>{status}</DtldSts></NbOfTxsPerSts>")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_counts_and_block_statuses_in_a_banks_report_decide_which_rows_are_accepted() -> anyhow::Result<()> {
    const REFUSED: &str = "<PmtInfSts>RJCT</PmtInfSts>";
    let acme = payments(&[KEEPS], "once", "").await?;
    read_answers(&acme, "builtin = 'pain002'\nname = 'out/*'", "")?;
    acme.edit("partners/acme/destinations.toml", "row_key =", "amount = 'id'\nrow_key =");
    sql(&acme, "DELETE FROM source.payments");
    let _host = acme.host().await?;
    let answered = async |key: &str, first: u32, of_file: &str, of_block: &str| {
        sql(&acme, &format!("INSERT INTO source.payments SELECT generate_series({first}, {first} + 3)"));
        acme.delivered(key).await?;
        answer(&acme, key, report(key, of_file, of_block)).await?;
        anyhow::Ok(acme.ok(&format!("waybill job explain {key}")))
    };

    let counts = ["<GrpSts>PART</GrpSts>".to_owned(), count(1, "ACCP"), count(2, "PDNG"), count(1, "RJCT")].concat();
    let listed = "<TxInfAndSts><OrgnlEndToEndId>10</OrgnlEndToEndId><TxSts>RJCT</TxSts></TxInfAndSts>";
    answered("pending", 10, &counts, listed).await?.says(0, &["1 of 4 accepted", "--rows written-off"]);
    acme.ok("waybill row find 11").omits(&["accepted it"]);

    // The bank counts two refusals and names one, so any of the other rows may be the second.
    let counts = ["<GrpSts>PART</GrpSts>".to_owned(), count(2, "RJCT")].concat();
    answered("unnamed", 100_000_000, &counts, &listed.replace("10", "100000000")).await?.omits(&["3 of 4"]);
    acme.ok("waybill row find 100000001").omits(&["accepted it"]);

    // A refused key that is spelled differently matches no row, so the refusal could be about any row of the file.
    answered("escaped", 50, "<GrpSts>ACCP</GrpSts>", &listed.replace("10", r"\u00350"))
        .await?
        .omits(&["3 of 4", "4 of 4"]);
    acme.ok("waybill row find 50").omits(&["accepted it"]);
    assert_eq!(acme.count("open_problems WHERE delivery_key IN ('unnamed', 'escaped')"), 2);
    acme.run("waybill job give-up unnamed --rows written-off --dry-run").says(0, &["did not name", "row resend"]);
    acme.ok("waybill job give-up unnamed --rows written-off --reason 'paid by hand'");
    acme.run("waybill partner balance acme").says(0, &["3 unconfirmed", "1 refused", "1 skipped"]);

    let fewer = "<OrgnlNbOfTxs>3</OrgnlNbOfTxs><GrpSts>ACCP</GrpSts>";
    answered("fewer", 20, fewer, "").await?.says(0, &["totals do not match"]).omits(&["4 of 4"]);
    let more = format!("<OrgnlNbOfTxs>8</OrgnlNbOfTxs><GrpSts>ACCP</GrpSts>{}", count(8, "ACCP"));
    answered("more", 60, &more, "").await?.says(0, &["totals do not match"]).omits(&["4 of 4"]);

    // The bank refuses one of the four rows, but still counts four as accepted.
    let counts = format!("<GrpSts>PART</GrpSts>{}", count(4, "ACCP"));
    answered("re+torn", 70, &counts, &listed.replace("10", "70"))
        .await?
        .says(0, &["answers conflict"])
        .omits(&["job retry", "in 4 rows,"]);

    let covering = format!("<OrgnlNbOfTxs>4</OrgnlNbOfTxs>{REFUSED}");
    answered("covered", 30, "<GrpSts>ACTC</GrpSts>", &covering)
        .await?
        .says(0, &["refused"])
        .omits(&["part of", "partly"]);

    answered("unsized", 40, "<GrpSts>ACCP</GrpSts>", REFUSED)
        .await?
        .says(0, &["refused at least in part"])
        .omits(&["partly accepted"]);
    acme.run("waybill job answers unsized").says(0, &["1 group of rows refused"]);
    acme.run("waybill row resend --job unsized --reason asked").says(4, &["PartlyAccepted", "--anyway"]);
    acme.run("waybill row resend --job pending --reason asked --anyway").says(4, &["PartlyAccepted"]);
    acme.ok("waybill row resend --job unsized --reason asked --anyway");
    acme.delivered("again").await?;
    assert_eq!(ids(&acme, "again"), [40, 41, 42, 43]);

    // Another kind of message matters only if it quotes a file or a row of ours, or returns a payment.
    for (name, content) in [
        ("statement", "<MsgId>strangers</MsgId><EndToEndId>100000009</EndToEndId>"),
        ("of-file", "<MsgId>again</MsgId>"),
        ("with-separator", "<MsgId>re+torn</MsgId>"),
        ("of-row", "<EndToEndId>100000002</EndToEndId>"),
        ("return", "<MsgId>strangers</MsgId><RtrInf/>"),
    ] {
        let head = "<Document xmlns='urn:iso:std:iso:20022:tech:xsd:camt.054.001.08'><BkToCstmrDbtCdtNtfctn>";
        answer(&acme, name, format!("{head}{content}</BkToCstmrDbtCdtNtfctn></Document>")).await?;
    }
    acme.run("waybill doctor")
        .says(4, &["“again”", "“unnamed”", "“re+torn”", "returns a payment"])
        .omits(&["out/statement"]);
    let returned = answer(&acme, "returned", "<Document><RtrInf/></Document>").await?;
    acme.run(&format!("waybill answer show {returned}")).says(0, &["answer download", "--refused KEY"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_answer_is_fetched_once_it_stops_changing_and_the_complete_file_supersedes_a_partial_one()
-> anyhow::Result<()> {
    const HALF: &str = "file,row,result,reason\npay,1,ok,\npay,2,rejected,\"no such";
    let acme = payments(&[KEEPS], "once", "").await?;
    read_answers(&acme, "builtin = 'csv'\nname = 'out/*'\nunchanged_seconds = 5", BY_FILE)?;
    let _host = acme.host().await?;
    acme.delivered("pay").await?;
    let written_at = tokio::time::Instant::now();
    answer(&acme, "result", HALF).await?;
    assert!(written_at.elapsed().as_secs() >= 5);
    acme.run("waybill answer list --needs-person").says(0, &["out/result"]);

    acme.server.put("/out/result", format!("{HALF} account\"\n"))?;
    acme.tells("pay", "1 of 2 accepted").await?;
    acme.until("waybill answer list --needs-person | sed -n '\\,out/result,q1' && echo retired", "retired")
        .await
        .map(drop)
}
