//! Duplicate, late or conflicting answers never cause an accepted row to be sent again.

use waybill_tests::ApiHost;
use waybill_tests::sftp_partner::{DECIDED, KEEPS, REUSED};

use super::{BY_FILE, MANIFEST, answer, read_answers, release_refused};
use crate::rows::{add, dump_while_stopped, ids, payments};

const CSV: &str = "builtin = 'csv'\nname = 'out/*.csv'";
const HEADER: &str = "file,row,result,reason\n";
const DISAGREE: &str = "answers conflict";

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_row_that_was_both_refused_and_accepted_is_not_sent_again() -> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "once", "keep_files = '1d'").await?;
    read_answers(&acme, CSV, BY_FILE)?;
    let acme = ApiHost::of(acme, "").await?;
    acme.delivered("a").await?;
    let refusal = format!("{HEADER}a,1,ok,\na,2,rejected,\n");
    answer(&acme, "1.csv", refusal.clone()).await?;
    acme.ok("waybill job retry a --reason edited");

    // The acceptance cancels the pending retry of the row, and a copy of the refusal does not resolve the conflict.
    answer(&acme, "2.csv", format!("{HEADER}a,2,ok,\n")).await?;
    answer(&acme, "3.csv", refusal).await?;
    acme.run("waybill doctor").says(4, &["rows_refused"]);
    acme.explain("a").says(0, &[DISAGREE]).omits(&["job retry"]);
    release_refused(&acme, "a").refuses(409, "NothingToRelease").is(409, &["also accepted"]);
    add(&acme, 3);
    add(&acme, 4);
    acme.delivered("b").await?;
    assert_eq!(ids(&acme, "b"), [3, 4]);

    // Results for keys that are not in the file do not count for any of its rows.
    let strangers = answer(&acme, "4.csv", format!("{HEADER}b,7,ok,\nb,8,ok,\n")).await?;
    acme.run(&format!("waybill answer show {strangers}")).says(0, &["none of the rows"]);
    answer(&acme, "5.csv", format!("{HEADER}b,3,ok,\nb,9,ok,\n")).await?;
    acme.explain("b").says(0, &["1 of 2 accepted so far"]);

    // The partner refuses a row of a resend as a duplicate.
    answer(&acme, "6.csv", format!("{HEADER}b,4,ok,\n")).await?;
    acme.ok("waybill job resend b --name copy.csv --reason asked");
    acme.becomes("b/resend-1", "Completed").await?;
    answer(&acme, "7.csv", format!("{HEADER}copy.csv,3,rejected,\ncopy.csv,4,ok,\n")).await?;
    release_refused(&acme, "b/resend-1").refuses(409, "NothingToRelease").is(409, &["also accepted"]);

    // An answer about another delivery does not supersede an unreadable answer that had the same file name.
    acme.server.put("/out/status.csv", format!("{HEADER}copy.csv,3,lost,\n"))?;
    acme.until("waybill answer list --needs-person", "out/status.csv").await?;
    acme.server.put("/out/status.csv", format!("{HEADER}a,1,ok,as we have said\n"))?;
    acme.until("waybill job answers a", "out/status.csv").await?;
    acme.run("waybill answer list --needs-person").says(0, &["out/status.csv"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_repeated_refusal_does_not_hit_the_retried_row_and_a_restore_blocks_a_second_retry() -> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "once", "").await?;
    read_answers(&acme, CSV, "row_columns = 'row'\nresult_column = 'result'")?;
    let host = acme.host().await?;
    acme.delivered("a").await?;
    answer(&acme, "1.csv", "row,result\n1,ok\n2,rejected\n").await?;
    let host = dump_while_stopped(&acme, host).await?;
    acme.ok("waybill job retry a --reason edited");
    acme.delivered("b").await?;
    // The partner's report is cumulative, so it repeats the earlier refusal.
    let grown = answer(&acme, "2.csv", "row,result\n1,ok\n2,rejected\n2,ok\n").await?;
    acme.run(&format!("waybill answer show {grown}")).says(0, &["same answer before"]);
    acme.explain("b").says(0, &["has until"]).omits(&["refused"]);

    host.stop();
    acme.ok("psql -q -v ON_ERROR_STOP=1 $DB -f dump.sql");
    acme.ok(
        "waybill database accept --all --lost an-hour; waybill partner resume acme --rows-complete --reason compared",
    );
    acme.explain("a").says(0, &["lost data"]).omits(&["job retry"]);
    acme.run("waybill job retry a --reason again").refuses(4, "AlreadyDelivered").says(4, &["lost data"]);
    let _host = acme.host().await?;
    acme.until("waybill answer list --needs-person", "out/2.csv").await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_late_answer_that_quotes_a_reused_name_needs_a_person() -> anyhow::Result<()> {
    let acme = payments(&[KEEPS, REUSED], "all", "").await?;
    read_answers(&acme, CSV, BY_FILE)?;
    acme.edit(MANIFEST, "period_seconds = 600", "period_seconds = 5");
    let acme = ApiHost::of(acme, "").await?;
    acme.delivered("monday").await?;
    acme.server.collect("/feed.csv");
    acme.tells("monday", "did not answer").await?;
    acme.delivered("tuesday").await?;
    let late = answer(&acme, "1.csv", format!("{HEADER}feed.csv,1,ok,\nfeed.csv,2,rejected,\n"));
    let (late, _) = tokio::try_join!(late, acme.until("waybill answer fetch acme; waybill answer list", "out/1.csv"))?;
    acme.run(&format!("waybill answer show {late}")).says(0, &["several jobs"]);
    acme.explain("tuesday").omits(&["refused"]);

    // With `send = "all"`, the next file has all rows anyway, so a refused row cannot be marked to be sent again.
    acme.ok(&format!("waybill answer tie {late} --job monday --reason asked"));
    acme.explain("monday").says(0, &["1 of 2 accepted"]).omits(&["job retry"]);
    release_refused(&acme, "monday").refuses(409, "NothingToRelease").is(409, &[r#"send = \"all\""#]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn identical_answer_files_named_after_two_jobs_count_as_two_answers() -> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "all", "").await?;
    read_answers(&acme, "builtin = 'csv'\nname = 'out/{key}.result'", "result_column = 'result'")?;
    let _host = acme.host().await?;
    for key in ["a", "b"] {
        acme.delivered(key).await?;
        answer(&acme, &format!("{key}.result"), "result\nrejected\n").await?;
        acme.run(&format!("waybill job explain {key}")).says(0, &[&format!("refused {key}.csv")]);
    }
    Ok(())
}

/// A bank's report on the file `key`, with the file's status and the content of its only payment block.
fn report(key: &str, status: &str, block: &str) -> String {
    let status = if status.is_empty() { String::new() } else { format!("<GrpSts>{status}</GrpSts>") };
    let block = if block.is_empty() {
        String::new()
    } else {
        format!("<OrgnlPmtInfAndSts><OrgnlPmtInfId>B</OrgnlPmtInfId>{block}</OrgnlPmtInfAndSts>")
    };
    format!(
        "<Document xmlns='urn:iso:std:iso:20022:tech:xsd:pain.002.001.10'><CstmrPmtStsRpt><OrgnlGrpInfAndSts>\
         <OrgnlMsgId>{key}</OrgnlMsgId>{status}</OrgnlGrpInfAndSts>{block}</CstmrPmtStsRpt></Document>"
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn ans_01_a_refusal_of_the_whole_file_opens_a_problem_and_does_not_hide_an_earlier_acceptance()
-> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "once", "").await?;
    read_answers(&acme, "builtin = 'pain002'\nname = 'out/*.xml'\nunnamed_rows = 'accepted'", "")?;
    let _host = acme.host().await?;
    acme.delivered("a").await?;
    let payment = |row, status| {
        format!("<TxInfAndSts><OrgnlEndToEndId>{row}</OrgnlEndToEndId><TxSts>{status}</TxSts></TxInfAndSts>")
    };
    answer(&acme, "1.xml", report("a", "", &(payment(1, "ACSC") + &payment(2, "RJCT")))).await?;
    acme.ok("waybill job retry a --reason edited");
    acme.until("waybill doctor; echo ended with $?", "ended with 0").await?;
    answer(&acme, "2.xml", report("a", "RJCT", "")).await?;
    acme.run("waybill doctor").says(4, &["rows_refused"]);
    acme.explain("a").says(0, &[DISAGREE]);
    acme.run(&format!("waybill job settle a --outcome not-delivered --anyway {DECIDED}")).says(4, &["PartlyAccepted"]);

    acme.delivered("b").await?;
    answer(&acme, "3.xml", report("b", "", "<PmtInfSts>PDNG</PmtInfSts>")).await?;
    acme.run("waybill job receipt b").says(0, &["received by the partner"]).omits(&["accepted"]);
    answer(&acme, "4.xml", report("b", "ACCP", "")).await?;
    answer(&acme, "5.xml", report("b", "RJCT", "")).await?;
    acme.run("waybill job explain b").says(0, &["refused b.csv", "had accepted", "Retry only if"]);
    let plan = &acme.ok("waybill job retry b --reason edited --dry-run --json").json()["plan"];
    assert_eq!(plan["once_accepted"]["count"], 1);

    add(&acme, 3);
    acme.delivered("c").await?;
    acme.ok("printf \"[retention]\\nhistory = '1s'\\n\" >>waybill.toml");
    acme.until("waybill purge --admin-url $DB; waybill job explain c", "purged").await?;
    answer(&acme, "6.xml", report("c", "RJCT", "")).await?;
    acme.until("psql $DB -Atc \"SELECT delivery_key, state FROM open_problems\"", "c|contradicted").await.map(drop)
}
