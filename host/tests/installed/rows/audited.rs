//! People's decisions in the audit log, and what an approver is told about a corrected file.

use serde_json::Value;
use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::{ApiHost, SftpPartner, repository, wait};

use super::{DESTINATIONS, MANIFEST, add, dump_while_stopped, next_file, payments, sql, with_margin};
use crate::answers::{BY_FILE, answer, read_answers};
use crate::database::recoveries::{recover, restore};
use crate::http::console::browse;

const AMOUNTS: &str = "amount = 'amount'\ncurrency = 'EUR'";

/// The kind, reason, rows and first amount of each entry of this kind, oldest first.
fn decisions(acme: &SftpPartner, as_whom: &str, filter: &str) -> Vec<String> {
    let page = acme.ok(&format!("{as_whom} waybill audit --json --action {filter}")).json();
    let in_words = |one: &Value| {
        let fields = [&one["decision"], &one["reason"], &one["rows"], &one["sums"][0]["amount"]];
        fields.map(ToString::to_string).join(" ").replace('"', "")
    };
    page["items"].as_array().unwrap().iter().rev().map(in_words).collect()
}

async fn refuse_rows(acme: &SftpPartner, key: &str, rows: &[&str]) -> anyhow::Result<()> {
    let lines = rows.iter().fold(String::new(), |lines, row| format!("{lines}{key}.csv,{row},refused,closed\n"));
    answer(acme, key, format!("file,row,result,reason\n{lines}")).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_auditor_gets_the_write_offs_of_a_month_whichever_way_they_were_made() -> anyhow::Result<()> {
    let acme = with_margin("once", AMOUNTS, "").await?;
    read_answers(&acme, "builtin = 'csv'\nname = 'out/*'", BY_FILE)?;
    sql(&acme, "INSERT INTO source.payments VALUES (3), (4); UPDATE source.payments SET amount = 1001 * id");
    let acme = ApiHost::of(acme, "").await?;
    acme.delivered("a").await?;
    refuse_rows(&acme, "a", &["1", "2", "3", "4"]).await?;

    // A single row's amount is content, also in a plan.
    let clerk = acme.client("clerk --role replacer --role operator").environment();
    for verb in ["retry", "give-up"] {
        let plan = format!("waybill job {verb} a --only 2 --dry-run --json");
        acme.run(&plan).says(0, &[r#""2002""#]);
        acme.run(&format!("{clerk} {plan}")).says(0, &["1 "]).omits(&[r#""2002""#, "2,002"]);
    }
    acme.ok(&format!("{clerk} waybill job give-up a --only 2 --reason selected"));
    acme.ok("waybill job retry a --only 1 --reason corrected");
    assert_eq!(next_file(&acme, "b").await?, [1]);
    acme.ok("waybill job give-up a --rows written-off --reason refused");

    sql(&acme, "INSERT INTO source.payments VALUES (5, 50), (6, 60)");
    acme.unsent("c").await?;
    acme.ok("waybill job give-up c --rows written-off --reason unsent");
    sql(&acme, "INSERT INTO source.payments VALUES (7, 70), (8, 80)");
    acme.ok(r"printf '5\n8\n' >keys; waybill row skip acme --keys keys --reason named");
    acme.ok("waybill row skip acme --reason rest");
    sql(&acme, "INSERT INTO source.payments SELECT n, 10 * n, now() - interval '9 days' FROM generate_series(9, 10) n");
    acme.run("waybill partner balance acme").says(4, &["2 rows are owed"]);
    acme.ok("waybill row resend acme 10 --reason due; waybill partner balance acme --write-off --reason missed");
    // This has no effect, so it is no decision.
    acme.run("waybill job give-up b --rows written-off --reason late").says(4, &[]);

    let expected = [
        "write_off selected 1 2002",
        "rows_to_send corrected 1 1001",
        "write_off refused 2 7007",
        "write_off unsent 2 110",
        "write_off named 1 80",
        "write_off rest 1 70",
        "rows_to_send due 1 100",
        "write_off missed 1 90",
    ];
    assert_eq!(decisions(&acme, "", "decisions --target acme"), expected);
    assert_eq!(decisions(&acme, &clerk, "write-off --target c"), ["write_off unsent 2 ***"]);
    assert!(decisions(&acme, "", "write_off --on 2020-02").is_empty());
    acme.run("waybill audit --action write_off --csv").says(0, &[r#""Write-off",2,7007,"EUR",0"#]);
    acme.run("waybill audit").omits(&["write_off_rows"]);
    acme.ok("waybill job answers a");
    browse(&acme, &acme.admin.url, &acme.admin.token, "auditor");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn after_a_restore_the_audit_has_a_lost_write_off_and_a_retried_row_has_its_key() -> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "once", "").await?;
    acme.edit(DESTINATIONS, "row_key =", &format!("{AMOUNTS}\nrow_key ="));
    read_answers(&acme, "builtin = 'csv'\nname = 'out/*'", BY_FILE)?;
    add(&acme, 3);
    let host = acme.host().await?;
    acme.delivered("a").await?;
    refuse_rows(&acme, "a", &["1", "2", "3"]).await?;
    let host = dump_while_stopped(&acme, host).await?;
    acme.ok("waybill job give-up a --only 3 --reason cash; waybill job retry a --only 1 --reason fixed");
    assert_eq!(next_file(&acme, "b").await?, [1]);
    acme.ok("waybill job retry a --only 2 --reason fixed");
    // A journal gets the entries in order, so it has the retry once it has this later write-off.
    add(&acme, 4);
    acme.ok("echo 4 >keys; waybill row skip acme --keys keys --reason paid");
    host.stop();

    let _host = restore(&acme).await?;
    recover(&acme).says(0, &["2 rows as written off"]);
    assert_eq!(decisions(&acme, "", "write_off"), ["write_off cash 1 10", "write_off paid 1 10"]);
    let owed = acme.ok("waybill row owed acme --json").json()["rows"][0].clone();
    assert_eq!([&owed["key"][0], &owed["why"]], ["2", "unsure"]);
    acme.run("waybill job retry a --only 2 --reason again").says(4, &["waybill row resend"]);
    acme.ok("waybill job give-up a --only 2 --dry-run; waybill row resend acme 2 --reason again");
    assert_eq!(next_file(&acme, "c").await?, [2]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_approver_sees_what_has_changed_and_is_not_warned_of_a_settled_refusal() -> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "once", "approval = true\nserial = { first = 1 }").await?;
    add(&acme, 3);
    acme.edit(DESTINATIONS, "row_key =", &format!("{AMOUNTS}\nrow_key ="));
    let columns = "id::text, 'Nordwestdeutsche Maschinenbau und Vertriebs GmbH ' || id AS name, \
         'DE02120300000000202051' AS iban, amount, 'Invoice' AS purpose";
    acme.edit(DESTINATIONS, "id, amount", columns);
    std::fs::copy(repository().join("plugins/bundles/sepa/pain.001.xml.j2"), acme.path("partners/acme/pain.j2"))?;
    acme.edit(MANIFEST, "builtin = \"csv\"", "builtin = 'template'");
    acme.edit(MANIFEST, "[options]", "[files]\ntemplate = 'pain.j2'\n[options]\nformat = 'xml'");
    read_answers(&acme, "builtin = 'csv'\nname = 'out/*'", BY_FILE)?;
    let acme = ApiHost::of(acme, "").await?;
    let anna = acme.client("anna --role approver");
    let waiting = async |key: &str| {
        let files = || anna.get(&format!("/v1/jobs/{key}/files")).json;
        wait::until("the checksum", async || Ok(files()["checksum_to_approve"].as_str().map(str::to_owned))).await
    };
    acme.create("a");
    waiting("a").await?;
    acme.ok(&format!("{} waybill job give-up a --reason 'too little'", anna.environment()));
    sql(&acme, "UPDATE source.payments SET amount = 25 WHERE id = 2; UPDATE source.payments SET id = 4 WHERE id = 3");
    acme.ok("waybill job retry a --reason corrected");
    let checksum = waiting("a").await?;
    let changes = ["1 row changed, 1 removed, 1 added", "10 → 25", "To be paid from DE89370400440532013000 on 20"];
    acme.run("waybill job preview a").says(0, &changes);
    browse(&acme, &acme.admin.url, &anna.token, "correctedFile");
    acme.ok(&format!("{} waybill job approve a --checksum {checksum} --reason right --wait", anna.environment()));
    assert_eq!(
        decisions(&acme, "", "decisions"),
        ["refusal too little 3 30", "retry corrected 3 30", "approval right 3 45"]
    );

    refuse_rows(&acme, "a", &["1", "2"]).await?;
    acme.ok("waybill job retry a --only 1 --reason reopened");
    acme.create("b");
    waiting("b").await?;
    acme.run("waybill job preview b").says(0, &["Total: "]).omits(&["anna refused", "Since the refused file"]);
    Ok(())
}
