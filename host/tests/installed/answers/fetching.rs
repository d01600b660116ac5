//! Each file is fetched once, and nothing counts of one that cannot be read to its end.

use std::fmt::Write as _;

use waybill_tests::sftp_partner::KEEPS;

use super::{BY_FILE, MANIFEST, answer, read_answers};
use crate::rows::payments;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn nothing_of_an_unreadable_answer_counts_until_the_bundle_can_read_it() -> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "once", "").await?;
    read_answers(&acme, "builtin = 'csv'\nname = 'out/*.csv'", BY_FILE)?;
    let _host = acme.host().await?;
    acme.delivered("pay").await?;

    // The unknown word comes after more findings than one statement records.
    let mut content = "file,row,result,reason\n".to_owned();
    for _ in 0..5000 {
        writeln!(content, "pay,1,ok,")?;
    }
    content += "pay,2,bounced,no such account\n";
    let id = answer(&acme, "late.csv", content.clone()).await?;
    acme.run(&format!("waybill answer show {id}")).says(0, &["bounced"]).omits(&["no such account"]);
    acme.ok("waybill job explain pay").omits(&["of 2 accepted"]);

    // The stored copy is read, so the partner need not keep the file.
    assert!(acme.server.collect("/out/late.csv"));
    acme.edit(MANIFEST, "every_seconds = 1", "every_seconds = 1\nrefused = ['bounced']");
    acme.edit(MANIFEST, "revision = 1", "revision = 2");
    acme.tells("pay", "1 of 2 accepted").await?;
    acme.ok("waybill answer list --needs-person").omits(&["late.csv"]);
    acme.ok(&format!("waybill answer download {id} --output copy"));
    assert_eq!(acme.read("copy")?, content);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_folder_that_cannot_be_listed_is_reported_and_a_name_ties_an_empty_list() -> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "once", "").await?;
    let keys = "builtin = 'csv'\nname = 'elsewhere/{final.stem}.errors'\nrefused = ['*']\nunnamed_rows = 'accepted'";
    read_answers(&acme, keys, "row_columns = 'row'")?;
    let _host = acme.host().await?;
    acme.delivered("pay").await?;
    acme.until("waybill doctor", "cannot be listed").await?;

    acme.server.make_directory("/elsewhere")?;
    acme.server.put("/elsewhere/pay.errors", "row\n")?;
    acme.until("waybill job answers pay", "pay.errors").await?;
    acme.ok("waybill job explain pay").says(0, &["accepted"]);
    acme.until("waybill doctor; echo ended with $?", "ended with 0").await?;
    assert_eq!(acme.count("answers"), 1);
    Ok(())
}
