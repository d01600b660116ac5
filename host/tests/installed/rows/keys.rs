//! Every command reads a row's key in the same way, as people type it and as spreadsheets save it.

use serde_json::Value;
use waybill_tests::SftpPartner;
use waybill_tests::sftp_partner::KEEPS;

use super::{DESTINATIONS, MANIFEST, payments, sql};
use crate::answers::{answer, read_answers};

const UUID: &str = "0b6e6a52-6d3f-4a8e-9d0c-3f6d1c9a00f1";

/// A partner with a payment for each of these keys.
async fn partner(keys: &[&str]) -> anyhow::Result<SftpPartner> {
    let acme = payments(&[KEEPS], "once", "").await?;
    sql(&acme, "TRUNCATE source.payments; ALTER TABLE source.payments ALTER id TYPE text");
    sql(&acme, &format!("INSERT INTO source.payments VALUES ('{}')", keys.join("'), ('")));
    acme.edit(DESTINATIONS, "row_key =", "amount = 'amount'\ncurrency = 'EUR'\nrow_key =");
    Ok(acme)
}

fn planned(acme: &SftpPartner, selection: &str) -> Value {
    acme.ok(&format!("waybill job retry a {selection} --dry-run --json")).json()["plan"]["sent"].clone()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_table_of_refused_rows_is_a_list_of_keys_and_an_unknown_key_is_called_unknown() -> anyhow::Result<()> {
    let keys = ["000417", "2027-0419", "INV-420", UUID, "INV-500"];
    let acme = partner(&keys).await?;
    read_answers(&acme, "builtin = 'csv'\nname = 'out/{key}.txt'", "row_columns = 'id'\nresult_column = 'result'")?;
    let _host = acme.host().await?;
    acme.delivered("a").await?;
    answer(&acme, "a.txt", format!("id,result\n{},refused\nINV-500,ok\n", keys[..4].join(",refused\n"))).await?;

    acme.ok("waybill job answers a --csv >written.csv");
    // A spreadsheet in a German locale saves it without quotes, and with semicolons.
    std::fs::write(acme.path("saved.csv"), acme.read("written.csv")?.replace('"', "").replace(',', ";"))?;
    for file in ["written.csv", "saved.csv"] {
        assert_eq!(planned(&acme, &format!("--keys {file}")), planned(&acme, ""));
    }
    acme.ok("waybill row resend acme --keys saved.csv --dry-run --reason why").says(0, &["4 rows"]);

    let bare = UUID.replace('-', "");
    assert_eq!(planned(&acme, &format!("--only {bare}"))["count"], 1);
    acme.ok(&format!("echo {bare} >bare; waybill row find --destination acme --keys bare")).says(0, &["refused"]);
    for (typed, meant) in [("417", "000417"), ("inv-420", "INV-420"), ("INV-420,421", "INV-420")] {
        let suggestion = format!("Did you mean “{meant}”?");
        acme.run(&format!("waybill job retry a --only {typed} --dry-run"))
            .says(4, &["has no row with the key", &suggestion])
            .omits(&["awaits a decision"]);
        acme.run(&format!("waybill row find {typed}")).says(3, &[&suggestion]);
    }
    acme.run("waybill job retry a --only INV-500 --dry-run").says(4, &["awaits a decision", "“INV-500”"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_line_number_in_the_table_is_not_read_as_a_key() -> anyhow::Result<()> {
    // The partner's row 1 has the key 2, and their row 2 has the key 3.
    let acme = partner(&["2", "3", "4"]).await?;
    acme.edit(MANIFEST, "[options]", "[options]\nrow_numbers = 'row'");
    read_answers(&acme, "builtin = 'csv'\nname = 'out/{key}.txt'", "line_column = 'line'\nresult_column = 'result'")?;
    let _host = acme.host().await?;
    acme.delivered("a").await?;
    answer(&acme, "a.txt", "line,result\n1,ok\n2,refused\n3,ok\n").await?;
    acme.ok("waybill job answers a --csv >table.csv");
    assert_eq!(planned(&acme, "--keys table.csv"), planned(&acme, "--only 3"));

    sql(&acme, "DELETE FROM source.payments WHERE id = '3'");
    acme.run("waybill job answers a --csv >table.csv; waybill job retry a --keys table.csv --dry-run")
        .says(2, &["has no key in its row 1"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn jobs_wait_after_a_skip_with_an_unknown_key_unless_the_person_says_that_it_is_right() -> anyhow::Result<()> {
    let acme = partner(&["998", "1000", "1001", "2026-11", UUID]).await?;
    let skip = |keys: &str, options: &str| {
        acme.ok(&format!("printf 'id\\n998\\n{keys}' >keys; waybill row skip acme --keys keys --reason sent {options}"))
    };
    let waits =
        |keys: &str, options: &str| skip(keys, &format!("--json {options}")).json()["awaits_confirmation"] == true;
    let _host = acme.host().await?;
    assert!(!waits(&UUID.replace('-', ""), ""));
    assert!(!waits("7", "--anyway"));
    skip("Nov-26", "--dry-run").says(0, &["“Nov-26”", "--anyway", "would wait"]);
    // That an earlier skip has recorded the same key does not make it a real one.
    for formatted in ["Nov-26", "1E+3", "1E+3"] {
        assert!(waits(formatted, ""), "{formatted}");
        acme.ok("waybill partner resume acme --rows-complete --reason checked");
    }

    skip("\"1,000\"", "").says(0, &["“1,000”", "--rows-complete"]);
    acme.tells(&acme.create("a"), "unknown keys").await?;
    skip("1000\\n2026-11", "");
    acme.ok("waybill partner resume acme --rows-complete --reason corrected");
    acme.becomes("a", "Completed").await?;
    assert_eq!(super::ids(&acme, "a"), [1001]);
    Ok(())
}
