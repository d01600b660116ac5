//! The ledger is valid only while its key, source and receiver are unchanged. After a change, jobs wait for a person's answer.

use waybill_tests::SftpPartner;
use waybill_tests::sftp_partner::{DECIDED, KEEPS};

use super::{DESTINATIONS, add, dump_while_stopped, edited, ids, lines, payments, sql, with_margin};

/// Creates a job, which must wait for this question, and answers it.
async fn answered(acme: &SftpPartner, key: &str, question: &str, answer: &str) -> anyhow::Result<()> {
    acme.tells(&acme.create(key), question).await?;
    acme.run("waybill partner resume acme --rows-complete --reason unread").says(4, &[question]);
    acme.ok(&format!("waybill partner resume acme --answer {answer} --reason asked"));
    acme.becomes(key, "Completed").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_new_receiver_gets_all_rows_and_one_that_has_moved_or_has_a_new_id_gets_none_again() -> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "once", "").await?;
    for folder in ["/test", "/live", "/moved"] {
        acme.server.make_directory(folder)?;
    }
    acme.ok(&format!("sed -i '/^directory =/d; s|^user =|directory = \"/test\"\\n&|' {DESTINATIONS}"));
    acme.edit(DESTINATIONS, "row_key =", "amount = 'amount'\nrow_key =");
    let host = acme.host().await?;
    acme.delivered("a").await?;
    let host = edited(&acme, host, "\"/test\"", "\"/live\"").await?;
    acme.run("waybill partner resume acme").says(4, &["2 rows (total 20)"]);
    acme.run("waybill partner resume acme --answer no --dry-run").says(0, &["2 rows (total 20)", "answer yes"]);
    answered(&acme, "b", "same receiver?", "no").await?;
    // If the destination changes back before anything was sent, it can continue with the earlier ledger.
    let host = edited(&acme, host, "\"/live\"", "\"/trial\"").await?;
    acme.ok("waybill partner resume acme --answer no --reason trial");
    let host = edited(&acme, host, "\"/trial\"", "\"/live\"").await?;
    acme.run("waybill partner resume acme --rows-complete --reason back").says(4, &["used before"]);
    acme.ok("waybill partner resume acme --answer yes --reason back");
    add(&acme, 3);
    let host = edited(&acme, host, "\"/live\"", "\"/moved\"").await?;
    answered(&acme, "c", "same receiver?", "yes").await?;
    add(&acme, 4);
    let id = acme.ok("psql $DB -Atc 'SELECT id FROM destinations'").stdout;
    acme.ok("waybill partner disable acme --reason 'added anew'");
    let _host = edited(&acme, host, id.trim(), "00000000-0000-4000-8000-000000000001").await?;
    answered(&acme, "d", "replace it", "yes").await?;
    assert_eq!(["live/b", "moved/c", "moved/d"].map(|file| ids(&acme, file)), [vec![1, 2], vec![3], vec![4]]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_changed_key_type_and_new_parameters_after_a_purge_each_need_a_persons_answer() -> anyhow::Result<()> {
    let acme = with_margin("once", "", "keep_rows = '30d'").await?;
    let host = acme.host().await?;
    acme.delivered("a").await?;
    sql(&acme, "ALTER TABLE source.payments ALTER id TYPE text");
    acme.database.pass("40 days").await?;
    answered(&acme, "b", "changed its type", "yes").await?;
    acme.run("waybill purge --admin-url $DB").says(0, &["Purged", " 2 rows"]);
    acme.run("waybill partner balance acme").says(0, &["0 owed", "not fully checked", "purged"]);
    let _host = edited(&acme, host, "amount > 0", "amount > :least::int").await?;
    sql(&acme, "INSERT INTO source.payments VALUES (3, 10, now() + interval '41 days')");
    acme.ok("waybill job create --destination acme --key c --scope least=0");
    acme.tells("c", "new parameters").await?;
    acme.ok("waybill partner resume acme --answer yes --reason sent");
    acme.becomes("c", "Completed").await?;
    assert_eq!([ids(&acme, "b"), ids(&acme, "c")], [vec![], vec![3]]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn after_a_restore_a_skip_needs_matching_keys_and_confirming_lists_the_deliveries_that_the_ledger_lacks()
-> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "once", "").await?;
    acme.host().await?.stop();
    acme.create("a");
    acme.ok("waybill database restored --reason snapshot");
    acme.ok(&format!(
        "waybill job settle a --outcome delivered {DECIDED}; waybill database accept --all --lost an-hour"
    ));
    acme.run("waybill partner resume acme --rows-complete --reason done").says(4, &["RowsUnrecorded", ": a."]);
    acme.run("waybill row skip acme --reason sent").says(4, &["--keys", "--all"]);
    let skip =
        |text: &str| acme.run(&format!("printf '{text}' >keys; waybill row skip acme --keys keys --reason sent"));
    skip("Payment No,Amount\\n1,10\\n").says(2, &["Payment No,Amount"]);
    skip("1.0\\n").says(4, &["--anyway"]);
    skip("id,amount\\n1,10\\n").says(0, &["Skipped:", " 1 row"]);
    acme.ok("waybill partner resume acme --rows-complete --reason done");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn after_a_restore_the_partner_ends_up_with_the_current_version_of_each_row() -> anyhow::Result<()> {
    let acme = with_margin("changes", "", "").await?;
    let host = acme.host().await?;
    acme.delivered("a").await?;
    let host = dump_while_stopped(&acme, host).await?;
    sql(&acme, "UPDATE source.payments SET amount = 99, at = now() WHERE id = 1");
    acme.delivered("b").await?;
    sql(&acme, "UPDATE source.payments SET amount = 10");
    host.stop();
    acme.ok("psql -q $DB -f dump.sql; waybill database accept --all --lost an-hour; waybill partner resume acme --rows-complete --reason restored");
    let _host = acme.serve(&["acme"]).await?;
    acme.delivered("c").await?;
    assert_eq!(lines(&acme, "c"), ["1,10"]);
    Ok(())
}
