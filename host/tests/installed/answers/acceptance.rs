//! Waybill claims no acceptance that it has not seen.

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
async fn the_banks_own_counts_and_its_blocks_decide_what_is_accepted() -> anyhow::Result<()> {
    const REFUSED: &str = "<PmtInfSts>RJCT</PmtInfSts>";
    let acme = payments(&[KEEPS], "once", "").await?;
    read_answers(&acme, "builtin = 'pain002'\nname = 'out/*'", "")?;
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
    answered("pending", 10, &counts, listed).await?.says(0, &["1 of 4 accepted"]);
    acme.ok("waybill row find 11").omits(&["accepted it"]);

    let fewer = "<OrgnlNbOfTxs>3</OrgnlNbOfTxs><GrpSts>ACCP</GrpSts>";
    answered("fewer", 20, fewer, "").await?.says(0, &["count fewer rows"]).omits(&["4 of 4"]);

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
    acme.run("waybill row release --job unsized --reason asked").says(4, &["may have accepted", "--anyway"]);
    acme.run("waybill row release --job pending --reason asked --anyway").says(4, &["PartlyAccepted"]);
    acme.ok("waybill row release --job unsized --reason asked --anyway");
    acme.delivered("again").await?;
    assert_eq!(ids(&acme, "again"), [40, 41, 42, 43]);

    // Another kind of message matters only if it quotes something of ours.
    for (name, quoted) in [("statement", "strangers"), ("return", "again")] {
        let head = "<Document xmlns='urn:iso:std:iso:20022:tech:xsd:camt.054.001.08'><BkToCstmrDbtCdtNtfctn>";
        answer(&acme, name, format!("{head}<MsgId>{quoted}</MsgId><RtrInf/></BkToCstmrDbtCdtNtfctn></Document>"))
            .await?;
    }
    acme.run("waybill doctor").says(4, &["out/return", "quotes the delivery again"]).omits(&["out/statement"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_answer_is_fetched_only_after_it_has_rested_and_the_whole_retires_its_half() -> anyhow::Result<()> {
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
