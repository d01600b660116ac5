//! Payments that the bank returns, tested with the templates, readers and samples of the two bank examples.

use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::{SftpPartner, repository};

use super::{MANIFEST, answer};
use crate::rows::{dump_while_stopped, sql, state};

pub(super) fn example(path: &str) -> String {
    std::fs::read_to_string(repository().join("plugins/bundles").join(path)).unwrap()
}

/// Gives acme an example's template and readers, and the payments `R-1001` of 10.00 and `R-1002` of 20.00.
pub(super) fn bank(acme: &SftpPartner, name: &str, template: &str, send: &str) -> anyhow::Result<()> {
    sql(
        acme,
        "CREATE SCHEMA source; CREATE TABLE source.payments AS SELECT 'R-100' || n AS id, 'Ann' AS name, n * 10.00 AS amount, \
         '021000021' AS routing, '42' AS account, 'DE89370400440532013000' AS iban, '' AS purpose FROM generate_series(1, 2) AS n",
    );
    acme.set_query("SELECT * FROM source.payments ORDER BY id");
    let keys = format!("all_rows = true\nrow_key = ['id']\nsend = '{send}'\namount = 'amount'\ncurrency = 'USD'");
    acme.edit("partners/acme/destinations.toml", "all_rows = true", &keys);
    acme.rule("acme", "serial = { first = 1 }\nkeep_rows = '7d'\nkeep_files = '1d'");
    std::fs::write(acme.path("partners/acme/bank.j2"), example(&format!("{name}/{template}")))?;
    acme.edit(MANIFEST, "builtin = \"csv\"", "builtin = 'template'");
    acme.edit(MANIFEST, "[options]", "[files]\ntemplate = 'bank.j2'\n[options]\nformat = 'text'");
    let mut manifest = acme.read(MANIFEST)?;
    for reader in example(&format!("{name}/partner.toml")).split("[[answers]]").skip(1) {
        let reader = reader.split("[files]").next().unwrap().replace("every_seconds = 900", "");
        manifest += "\n[[answers]]\nevery_seconds = 1";
        manifest += &reader.replace("returns/", "out/return").replace("status/", "out/status");
    }
    acme.server.make_directory("/out")?;
    Ok(std::fs::write(acme.path(MANIFEST), manifest)?)
}

pub(super) fn ach_return(trace: u32) -> String {
    let (id, cents) = if trace == 2 { ("R-1002", "002000") } else { ("R-1001", "001000") };
    example("nacha/tests/answers/return.ach")
        .replace("E-1001", id)
        .replace("120010", cents)
        .replace("091000010000001", &format!("09100001{trace:07}"))
}

/// The id and the end of the trace number of each entry in a file.
pub(super) async fn entries(acme: &SftpPartner, key: &str) -> anyhow::Result<Vec<String>> {
    acme.delivered(key).await?;
    let file = String::from_utf8(acme.server.read(&format!("/{key}.csv")).unwrap())?;
    Ok(file
        .lines()
        .filter(|line| line.starts_with('6'))
        .map(|line| format!("{} {}", &line[39..45], &line[91..]))
        .collect())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_ach_return_after_two_months_shows_on_its_payment() -> anyhow::Result<()> {
    let acme = SftpPartner::with_clock(&[KEEPS]).await?;
    bank(&acme, "nacha", "ach.txt.j2", "once")?;
    let host = acme.host().await?;
    assert_eq!(entries(&acme, "first").await?, ["R-1001 001", "R-1002 002"]);
    let month =
        acme.ok("psql $DB -Atc \"SELECT to_char(created_at AT TIME ZONE 'UTC', 'YYYY-MM') FROM export_jobs\"").stdout;
    host.stop();
    acme.database.pass("70 days").await?;
    let _host = acme.serve(&["acme"]).await?;
    acme.until("waybill job answers first", "accepted by silence").await?;
    acme.ok("printf '\n[retention]\nhistory = \"30d\"\n' >>waybill.toml");
    let purge = "waybill purge --admin-url $DB; psql $DB -Atc \"SELECT 'purged', count(purged_at) FROM export_jobs\"";
    acme.until(purge, "purged|1").await?;

    acme.server.put("/out/return-1", ach_return(1))?;
    acme.run("waybill answer fetch acme --wait");
    for word in ["R-1001", "091000010000001"] {
        acme.run(&format!("waybill row find {word}"))
            .says(0, &["first.csv", "returned it (R23)", "REFUSED BY RECEIVER"]);
    }
    acme.ok("waybill row find R-1002").omits(&["refused"]);
    acme.until("waybill partner balance acme", "1 refused (total 10.00 USD)").await?;
    acme.run(&format!("waybill partner statement acme --csv --month {month}")).says(0, &["30.00,,10.00"]);
    acme.until("waybill status", "Incomplete: acme").await?;

    acme.run("waybill job retry first --reason 'the payee has agreed'").says(0, &["1 returned row"]);
    assert_eq!(entries(&acme, "second").await?, ["R-1001 003"]);
    answer(&acme, "return-1-again", ach_return(1)).await?;
    assert_eq!(["first", "second"].map(|key| state(&acme, key)), ["delivered"; 2]);
    answer(&acme, "return-2", ach_return(3)).await?;
    assert_eq!(["first", "second"].map(|key| state(&acme, key)), ["delivered", "rows_refused"]);
    assert_eq!(acme.count("answers WHERE needs_person"), 0);

    answer(&acme, "return-of-a-stranger", ach_return(2).replace("R-1002", "X-7777")).await?;
    answer(&acme, "return-notice", example("nacha/tests/answers/notice-of-change.ach").replace("E-1002", "R-1002"))
        .await?;
    assert_eq!(acme.count("answers WHERE needs_person"), 2);
    acme.run("waybill row find R-1002").says(0, &["notice (C01)", "4200042"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn returns_match_payments_restored_from_a_journal_and_each_needs_its_own_decision() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    bank(&acme, "nacha", "ach.txt.j2", "once")?;
    let host = dump_while_stopped(&acme, acme.host().await?).await?;
    acme.delivered("first").await?;
    host.stop();
    acme.ok("psql -q -v ON_ERROR_STOP=1 $DB -f dump.sql; waybill database restored --reason backup");
    let _host = acme.serve(&["acme"]).await?;
    acme.ok(acme.run("waybill database recover").stdout.rsplit("this plan: ").next().unwrap());
    acme.ok("waybill answer add --job first --result partly-accepted --refused R-1001 --reason call");
    acme.ok("waybill job give-up first --rows written-off --reason 'paid by check'");
    answer(&acme, "return-2", ach_return(2)).await?;
    acme.until("waybill partner balance acme", "1 refused (total 20.00 USD)").await?;
    acme.ok("waybill job retry first --reason fixed");
    assert_eq!(entries(&acme, "second").await?, ["R-1002 003"]);
    assert_eq!(state(&acme, "first"), "delivered");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_only_payment_of_an_accepted_file_is_returned_and_a_change_to_its_row_does_not_resend_it()
-> anyhow::Result<()> {
    const ACCEPTED: &str = r#"<Document xmlns="urn:iso:std:iso:20022:tech:xsd:pain.002.001.10"><CstmrPmtStsRpt><OrgnlGrpInfAndSts>
<OrgnlMsgId>ALDER-000001</OrgnlMsgId><GrpSts>ACSC</GrpSts></OrgnlGrpInfAndSts></CstmrPmtStsRpt></Document>"#;
    let acme = SftpPartner::new(&[KEEPS]).await?;
    bank(&acme, "sepa", "pain.001.xml.j2", "changes")?;
    sql(&acme, "DELETE FROM source.payments WHERE id = 'R-1002'");
    let _host = acme.host().await?;
    acme.delivered("first").await?;
    answer(&acme, "status-1.xml", ACCEPTED).await?;
    acme.run("waybill row find R-1001").says(0, &["accepted it"]);
    answer(&acme, "return-1.xml", example("sepa/tests/answers/return.xml").replace("EUR\">1200.10", "USD\">10"))
        .await?;
    acme.run("waybill row find R-1001").says(0, &["returned it (AC06)"]);

    sql(&acme, "UPDATE source.payments SET purpose = 'Returned'");
    acme.delivered("second").await?;
    acme.until("waybill partner balance acme", "1 refused (total 10.00 USD)").await?;
    assert_eq!(state(&acme, "first"), "rows_refused");
    acme.ok("waybill job retry first --reason fixed");
    acme.delivered("third").await?;
    let has_it = |name| String::from_utf8(acme.server.read(name).unwrap()).unwrap().contains("R-1001");
    assert_eq!(["/second.csv", "/third.csv"].map(has_it), [false, true]);
    answer(&acme, "return-1-again.xml", example("sepa/tests/answers/return.xml").replace("EUR\">1200.10", "USD\">10"))
        .await?;
    assert_eq!(state(&acme, "third"), "delivered");
    Ok(())
}
