//! Payments with the template of the SEPA example, and a bank that refuses two of them in an encrypted report.

use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::{ApiHost, SftpPartner, repository};

use super::{MANIFEST, answer, read_answers};
use crate::files::openpgp::gpg;
use crate::http::console::browse;
use crate::kept_files::statements::zone_at_noon;
use crate::rows::sql;

const DESTINATIONS: &str = "partners/acme/destinations.toml";

const REPORT: &str = r#"<Document xmlns="urn:iso:std:iso:20022:tech:xsd:pain.002.001.10"><CstmrPmtStsRpt>
<OrgnlGrpInfAndSts><OrgnlMsgId>ALDER-000001</OrgnlMsgId><GrpSts>PART</GrpSts></OrgnlGrpInfAndSts>
<OrgnlPmtInfAndSts><OrgnlPmtInfId>ALDER-000001-1</OrgnlPmtInfId>
<TxInfAndSts><OrgnlEndToEndId>R-7</OrgnlEndToEndId><TxSts>RJCT</TxSts>
<StsRsnInf><Rsn><Cd>AC04</Cd></Rsn><AddtlInf>Closed &amp; &lt;b&gt;gone</AddtlInf></StsRsnInf></TxInfAndSts>
<TxInfAndSts><OrgnlEndToEndId>R-1999</OrgnlEndToEndId><TxSts>RJCT</TxSts><StsRsnInf><Rsn><Cd>AC06</Cd></Rsn></StsRsnInf></TxInfAndSts>
</OrgnlPmtInfAndSts></CstmrPmtStsRpt></Document>"#;

async fn bank() -> anyhow::Result<SftpPartner> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    sql(
        &acme,
        "CREATE SCHEMA source; CREATE TABLE source.payments AS SELECT 'R-' || n AS id, 'Supplier ' || n AS name, \
         'DE89370400440532013000'::text AS iban, 12.50 AS amount, 'Invoice'::text AS purpose FROM generate_series(1, 2000) AS n",
    );
    acme.set_query("SELECT * FROM source.payments ORDER BY id");
    acme.edit(
        DESTINATIONS,
        "all_rows = true",
        "all_rows = true\nrow_key = ['id']\nsend = 'once'\namount = 'amount'\ncurrency = 'EUR'",
    );
    acme.edit(DESTINATIONS, "[[destination]]", "[[destination]]\ndecryption_key_file = '../../our.key'");
    acme.rule("acme", "serial = { first = 1 }\napproval = true\nkeep_files = '1d'");
    std::fs::copy(repository().join("plugins/bundles/sepa/pain.001.xml.j2"), acme.path("partners/acme/pain.j2"))?;
    acme.edit(MANIFEST, "builtin = \"csv\"", "builtin = 'template'");
    acme.edit(MANIFEST, "[options]", "[files]\ntemplate = 'pain.j2'\n[options]\nformat = 'xml'");
    gpg(
        &acme,
        "key bank ed25519 sign never; gpg -a --export bank >partners/acme/bank.asc
        key alder future-default default never; gpg -a --export-secret-keys alder >our.key",
    );
    read_answers(&acme, "builtin = 'pain002'\nname = 'out/*.pgp'\nsigned_by = 'bank.asc'", "")?;
    Ok(acme)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn of_two_thousand_payments_exactly_the_two_refused_ones_are_sent_again() -> anyhow::Result<()> {
    let acme = ApiHost::of(bank().await?, "").await?;
    let bob = acme.client("bob --role approver");
    let approve = async |key: &str| {
        let checksum = bob.get(&format!("/v1/jobs/{key}/files")).at("/checksum_to_approve");
        acme.ok(&format!("{} waybill job approve {key} --checksum {checksum} --reason right", bob.environment()));
        acme.becomes(key, "Completed").await
    };
    acme.create("monday");
    acme.tells("monday", "job approve").await?;
    // The approver sees the rows as they are in the file, even if the source has changed since.
    sql(&acme, "UPDATE source.payments SET name = 'Changed' WHERE id = 'R-1'");
    acme.run("waybill job preview monday --rows 2")
        .says(0, &["Total: 25,000.00 EUR in 2,000 rows", " 2 of 2,000", "Supplier 1 ", "Supplier 10 "])
        .omits(&["Changed", "Supplier 100"]);
    bob.get("/jobs/monday").is(200, &["Total: 25,000.00 EUR", "Show the rows", "no earlier file"]);
    for quoted in ["monday.csv", "alder-000001", "ALDER-000001-1"] {
        assert_eq!(bob.get(&format!("/v1/jobs?search={quoted}")).at("/items/0/delivery_key"), "monday");
    }
    approve("monday").await?;
    acme.run("waybill job receipt monday").says(0, &["ALDER-000001", "by bob"]);
    acme.explain("monday").says(0, &["reference is ALDER-000001"]);
    acme.run("waybill audit --target acme --action job.approve --csv").says(0, &[r#""monday""#, r#""acme","acme""#]);
    std::fs::write(acme.path("report"), REPORT)?;
    gpg(&acme, "gpg -o forged -r alder -e report; gpg -o genuine -u bank -r alder -se report");

    answer(&acme, "forged.pgp", std::fs::read(acme.path("forged"))?).await?;
    acme.ok("waybill job explain monday").omits(&["1,998"]);
    answer(&acme, "genuine.pgp", std::fs::read(acme.path("genuine"))?).await?;
    acme.admin.get("/").is(200, &["1,998 of 2,000 accepted"]);
    acme.admin.get("/jobs/monday").is(200, &["1,998 of 2,000 accepted"]);
    acme.admin.get("/partners/acme").is(200, &["<b>2 rows</b>", "owed now: 2 refused by the partner"]);
    acme.run("waybill job answers monday").says(0, &["R-7", "AC04", "Closed & <b>gone", "R-1999", "AC06"]);
    acme.until(&format!("{} waybill job explain monday", acme.admin.environment()), "job retry monday").await?;
    acme.until("psql $DB -Atc 'SELECT detail FROM events'", "1,998 of 2,000 accepted").await?;
    let found = bob.get("/jobs?q=R-7").is(200, &["Closed &amp; &lt;b&gt;gone"]);
    assert_eq!(found.text.matches("badge bad\">Refused").count(), 1);
    let statement = format!("/partners/acme/statement?time_zone={}", zone_at_noon(&acme).replace('+', "%2B"));
    bob.get(&statement).is(200, &["25,000.00 EUR", "24,975.00 EUR", "25.00 EUR", "1,998 rows", "ALDER-000001", "bob"]);
    bob.get(&format!("{statement}&format=csv")).is(200, &[r#"2000,1998,2,"rows","EUR",25000.00,24975.00,25.00,"bob""#]);

    sql(&acme, "UPDATE source.payments SET iban = 'DE02120300000000202051' WHERE id IN ('R-7', 'R-1999')");
    // A person reads the reasons in the console, and retries the refused rows there.
    let readings = || acme.ok("waybill audit --action job.refused_rows --csv").stdout.lines().count();
    let before = readings();
    browse(&acme, &acme.admin.url, &acme.admin.token, "answers");
    assert!(readings() > before);
    acme.create("tuesday");
    acme.tells("tuesday", "job approve").await?;
    bob.get("/jobs/tuesday")
        .is(200, &["This file is unusual", "This file</th>", "sum is under half", "(25,000.00 EUR)"]);
    let rows = &bob.get("/v1/jobs/tuesday/preview").json["tables"][0]["rows"];
    assert!(rows[0][0] == "R-1999" && rows[1][0] == "R-7" && rows[2].is_null(), "{rows}");
    approve("tuesday").await?;
    let file = String::from_utf8(acme.server.read("/tuesday.csv").unwrap())?;
    let ids: Vec<_> = file.split("<EndToEndId>").skip(1).filter_map(|rest| rest.split('<').next()).collect();
    assert_eq!((ids, file.matches("DE02120300000000202051").count()), (vec!["R-1999", "R-7"], 2));
    Ok(())
}
