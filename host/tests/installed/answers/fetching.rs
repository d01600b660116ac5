//! Each answer file is fetched once, and a file that cannot be read to its end is not applied at all.

use std::fmt::Write as _;

use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::{Operation, SftpPartner};

use super::{BY_FILE, MANIFEST, answer, read_answers};
use crate::files::openpgp::gpg;
use crate::rows::{payments, sql};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn ans_03_an_unreadable_answer_is_not_applied_at_all_until_the_bundle_can_read_it() -> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "once", "").await?;
    read_answers(&acme, "builtin = 'csv'\nname = 'out/*.csv'", BY_FILE)?;
    let _host = acme.host().await?;
    acme.delivered("pay").await?;

    // The unknown result, `bounced`, comes after more findings than one statement records, and after more than 4 MiB.
    let mut content = "file,row,result,reason\n".to_owned();
    for _ in 0..5000 {
        writeln!(content, "pay,1,ok,{:900}", "")?;
    }
    content += "pay,2,bounced,no such account\n";
    let id = answer(&acme, "late.csv", content.clone()).await?;
    acme.run(&format!("waybill answer show {id}")).says(0, &["bounced"]).omits(&["no such account"]);
    acme.ok("waybill job explain pay").omits(&["of 2 accepted"]);

    // Some servers allow only one download.
    let is_download =
        |operation: &Operation| matches!(operation, Operation::Open { path, .. } if path == "/out/late.csv");
    assert_eq!(acme.server.log().iter().filter(|logged| is_download(&logged.operation)).count(), 1);

    // The stored copy is read, so the partner need not keep the file.
    assert!(acme.server.collect("/out/late.csv"));
    acme.edit(MANIFEST, "every_seconds = 1", "every_seconds = 1\nrefused = ['bounced']");
    acme.tells("pay", "1 of 2 accepted").await?;
    acme.ok("waybill answer list --needs-person").omits(&["late.csv"]);
    acme.ok(&format!("waybill answer download {id} --output copy"));
    assert!(acme.read("copy")? == content);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn fetching_answers_reuses_the_session_of_a_finished_job() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[KEEPS]).await?;
    read_answers(&acme, "builtin = 'csv'\nname = 'out/*.csv'", "delivery_column = 'file'\nresult_column = 'result'")?;
    let _host = acme.host().await?;
    acme.delivered("pay").await?;
    answer(&acme, "first.csv", "file,result\npay,ok\n").await?;
    answer(&acme, "second.csv", "file,result\npay,accepted\n").await?;

    let session_of = |name: &str| {
        let opens = |operation: &Operation| matches!(operation, Operation::Open { path, .. } if path == name);
        acme.server.log().iter().find(|logged| opens(&logged.operation)).unwrap().connection
    };
    assert_eq!([session_of("/out/first.csv"), session_of("/out/second.csv")], [session_of("/pay.csv"); 2]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_missing_folder_and_an_overdue_answer_are_reported_and_an_empty_answer_is_matched_by_its_name()
-> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "once", "").await?;
    let keys = "builtin = 'csv'\nname = 'elsewhere/{final.stem}.errors'\nrefused = ['*']\nunnamed_rows = 'accepted'";
    read_answers(&acme, keys, "row_columns = 'row'")?;
    let _host = acme.serve(&["acme"]).await?;
    acme.run("waybill partner check acme").says(4, &["NotPossible", "\"elsewhere\""]);
    acme.delivered("pay").await?;
    acme.until("waybill doctor", "cannot be listed").await?.omits(&["answer add"]);
    sql(
        &acme,
        "UPDATE quotes SET authorized_at = authorized_at - interval '11 min'; UPDATE answer_folders SET began_at = began_at - interval '1 h'",
    );
    acme.run("waybill doctor").says(4, &["answer_overdue", "acme: pay (job "]);

    acme.server.make_directory("/elsewhere")?;
    acme.server.put("/elsewhere/pay.errors", "row\n")?;
    acme.run("waybill partner check acme").says(0, &["has 1 file", "elsewhere/{final.stem}.errors"]);
    // Once the answer is overdue, the folder is listed only once an hour, so the test requests a fetch.
    acme.ok("waybill answer fetch acme");
    acme.until("waybill job answers pay", "pay.errors").await?;
    acme.ok("waybill job explain pay").says(0, &["accepted"]);
    acme.until("waybill doctor; echo ended with $?", "ended with 0").await?;
    assert_eq!(acme.count("answers"), 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_openpgp_keys_for_answers_are_checked_before_an_answer_arrives() -> anyhow::Result<()> {
    let acme = SftpPartner::new(&[]).await?;
    read_answers(&acme, "builtin = 'pain002'\nname = 'out/*'\nsigned_by = 'bank.asc'", "")?;
    let key = "[[destination]]\ndecryption_key_file = '../../our.key'\ndecryption_passphrase_file = '../../phrase'";
    acme.edit("partners/acme/destinations.toml", "[[destination]]", key);
    // The bank and we each have an expired key and a newer one. The bank's newer key expires soon, and ours never does.
    gpg(
        &acme,
        "key old ed25519 sign 20201231T120000; gpg --quick-gen-key bank ed25519 sign 3d; gpg -a --export >partners/acme/bank.asc
        key ended ed25519 cert never; then_ --quick-add-key $key cv25519 encr 20201231T120000; gpg -a --export-secret-keys ended >ended.key
        phrase=secret; key alder future-default default never; gpg -a --export-secret-keys alder >our.key; echo wrong >phrase",
    );
    let _host = acme.serve(&["acme"]).await?;
    let doctor = acme.until("waybill doctor", "answers of acme cannot").await?;
    doctor.says(4, &["decryption_passphrase_file", "signs the answers of acme expires"]).omits(&["2020"]);
    acme.run("waybill partner check acme").says(4, &["cannot decrypt", "signed_by: answers must", ", until 20"]);
    acme.ok("echo secret >phrase; cat ended.key >>our.key");
    acme.run("waybill partner check acme").says(0, &["can encrypt answers"]);
    acme.run("cp ended.key our.key; waybill partner check acme").says(4, &["expired on 2020-12-31"]);
    Ok(())
}
