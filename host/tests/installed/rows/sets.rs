//! A set is one delivery: its rows arrive with its last file. The partner here imports a set when its manifest appears.

use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::{ApiHost, SftpPartner};

use super::{DESTINATIONS, MANIFEST, ids, lines, payments, sql, state};

/// Four payments, in two files and a manifest.
pub async fn with_manifest(send: &str, rules: &str) -> anyhow::Result<SftpPartner> {
    Ok(split_into_set(payments(&[KEEPS], send, rules).await?))
}

pub(super) fn split_into_set(acme: SftpPartner) -> SftpPartner {
    sql(&acme, "INSERT INTO source.payments VALUES (3), (4)");
    acme.edit(DESTINATIONS, "row_key =", "amount = 'amount'\nrow_key =");
    acme.ok(&format!("sed -i '/^name = /d' {MANIFEST}"));
    let members = "[[member]]\nname = '{key}-{part}.csv'\nquery = 'rows'\nsplit = { rows = 2 }\n\
                   [[member]]\nname = '{key}-manifest.csv'\nlist = { line = '{name}' }\n[options]";
    acme.edit(MANIFEST, "[options]", members);
    acme.ok("waybill doctor snooze database_settings --for 1d --reason tests");
    acme
}

/// Creates the set `a`, which stops at this file.
pub(super) async fn stopped_at(acme: &SftpPartner, file: &str) -> anyhow::Result<()> {
    acme.server.put(file, "a stranger's file")?;
    acme.create("a");
    acme.until("waybill job explain a --json", "--file-removed").await?;
    assert!(acme.server.collect(file));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn set_01_a_newer_version_of_a_row_waits_for_the_last_file_of_the_earlier_set() -> anyhow::Result<()> {
    let acme = with_manifest("changes", "").await?;
    let _host = acme.host().await?;
    stopped_at(&acme, "/a-manifest.csv").await?;
    acme.run("waybill partner balance acme").says(0, &["4 unconfirmed", "0 delivered"]);
    assert_eq!(acme.ok("waybill row find 1 --json").json()["rows"][0]["history"][0]["state"], "unknown");

    sql(&acme, "UPDATE source.payments SET amount = 11 WHERE id = 1; INSERT INTO source.payments VALUES (5)");
    acme.delivered("b").await?;
    assert_eq!(ids(&acme, "b-1"), [5]);

    acme.becomes(&acme.retry("a", "--file-removed"), "Completed").await?;
    acme.delivered("c").await?;
    assert_eq!(lines(&acme, "c-1"), ["1,11"]);
    acme.run("waybill partner balance acme").says(0, &["5 delivered"]).omits(&["unconfirmed"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn giving_up_one_file_gives_up_the_set_and_resends_no_row_that_has_arrived() -> anyhow::Result<()> {
    let acme = with_manifest("once", "in_order = true").await?;
    let acme = ApiHost::of(acme, "").await?;
    stopped_at(&acme, "/a-2.csv").await?;
    let later = acme.create("b");
    acme.run("waybill job give-up a/2 --reason broken").says(4, &["a-1.csv", "all-owed"]);
    acme.dismiss("a/2").is(200, &["0 of 1", "a-1.csv", "all-owed"]);

    let plan = &acme.ok("waybill job give-up a/2 --rows owed --reason broken --json").json()["plan"];
    assert_eq!(plan["delivered_files"], serde_json::json!(["a-1.csv"]));
    assert_eq!([&plan["sent"]["count"], &plan["unconfirmed"]["count"]], [2, 2]);
    acme.becomes(&later, "Completed").await?;
    assert_eq!((ids(&acme, "b-1"), acme.publishes("b-2"), acme.publishes("a-manifest")), (vec![3, 4], 0, 0));
    acme.run("waybill partner balance acme").says(0, &["2 delivered", "2 unconfirmed"]);
    acme.until("waybill status", "Nothing needs attention").await?;

    acme.explain("a").says(0, &["are unconfirmed", "--rows all-owed"]).omits(&["None of its rows"]);

    // The partner says only now that they have discarded the first file.
    acme.ok("waybill job give-up a --rows all-owed --reason discarded");
    acme.delivered("c").await?;
    assert_eq!((ids(&acme, "c-1"), state(&acme, "a").as_str()), (vec![1, 2], "dismissed"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_set_whose_rows_were_all_sent_again_can_no_longer_be_completed() -> anyhow::Result<()> {
    let acme = ApiHost::of(with_manifest("once", "").await?, "").await?;
    stopped_at(&acme, "/a-manifest.csv").await?;
    acme.admin.get("/jobs/a").is(200, &["all_owed"]);
    acme.run("waybill job give-up a --reason broken").says(4, &["RowsOwed", "a-1.csv, a-2.csv"]).omits(&["0 rows"]);
    let give_up = "waybill job give-up a --rows all-owed --reason discarded --json";
    acme.run(&format!("{} {give_up}", acme.client("otto --role operator").environment())).says(4, &["replacer"]);
    assert_eq!(acme.ok(give_up).json()["plan"]["sent"]["sums"][0]["amount"], "40");

    acme.run("waybill job retry a --reason again --file-removed").says(4, &["NotReplaceable"]);
    acme.delivered("b").await?;
    assert_eq!(([ids(&acme, "b-1"), ids(&acme, "b-2")].concat(), acme.publishes("a-manifest")), (vec![1, 2, 3, 4], 0));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_set_that_was_given_up_cannot_be_completed_after_a_newer_version_of_its_rows() -> anyhow::Result<()> {
    let acme = with_manifest("changes", "").await?;
    let _host = acme.host().await?;
    stopped_at(&acme, "/a-manifest.csv").await?;
    acme.ok("waybill job give-up a --rows owed --reason broken");
    sql(&acme, "UPDATE source.payments SET amount = 11 WHERE id = 1");
    acme.delivered("b").await?;
    assert_eq!(lines(&acme, "b-1"), ["1,11"]);
    acme.run("waybill job retry a --reason again --file-removed").says(4, &["NotReplaceable"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_advice_for_a_canceled_set_asks_about_its_rows_and_unblocks_later_jobs() -> anyhow::Result<()> {
    let acme = with_manifest("once", "in_order = true").await?;
    let _host = acme.host().await?;
    stopped_at(&acme, "/a-2.csv").await?;
    acme.run("waybill job cancel a --reason broken").says(4, &["TooLate"]);
    acme.becomes("a", "Rejected").await?;
    let later = acme.create("b");

    let story = acme.ok("waybill job explain a --json").json();
    let advised = story["recommended"]["command"].as_str().expect("there is advice");
    let choices = "'owed|all-owed|held|written-off'";
    acme.ok(&advised.replace("WHY", "advised").replace("YOU", "rosa").replace(choices, "owed"));
    acme.becomes(&later, "Completed").await?;
    assert_eq!([ids(&acme, "a-1"), ids(&acme, "b-1")], [[1, 2], [3, 4]]);

    // The partner says that they have imported the first file.
    let found = acme.ok("waybill row find 1 --json").json();
    let advised = found["rows"][0]["next_step"]["advice"].as_str().and_then(|text| text.split('`').nth(1));
    acme.ok(&advised.expect("the advice has a command").replace("WHY", "phoned"));
    acme.run("waybill partner balance acme").says(0, &["4 delivered"]).omits(&["unconfirmed"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_open_set_cannot_be_completed_once_a_later_set_has_one_of_its_rows() -> anyhow::Result<()> {
    let acme = with_manifest("changes", "").await?;
    let _host = acme.host().await?;
    stopped_at(&acme, "/a-manifest.csv").await?;
    acme.ok("waybill row resend acme 1 --reason urgent");
    sql(&acme, "UPDATE source.payments SET amount = 11 WHERE id = 1");
    acme.delivered("b").await?;
    acme.run("waybill job retry a --reason again --file-removed").says(4, &["NotReplaceable"]);
    acme.run("waybill job explain a").says(0, &["cannot be completed", "all-owed"]).omits(&["waybill job retry"]);

    acme.ok("waybill job give-up a --rows all-owed --reason discarded");
    acme.delivered("c").await?;
    assert_eq!(lines(&acme, "b-1"), ["1,11"]);
    assert_eq!(([ids(&acme, "c-1"), ids(&acme, "c-2")].concat(), acme.publishes("a-manifest")), (vec![2, 3, 4], 0));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_rows_of_a_set_whose_manifest_was_refused_are_not_lost() -> anyhow::Result<()> {
    let acme = with_manifest("once", "").await?;
    let acme = ApiHost::of(acme, "").await?;
    acme.delivered("a").await?;
    acme.ok("waybill answer add --job a --result refused --reason malformed");
    acme.until("waybill status", "Refused: ").await?;
    acme.run("waybill partner balance acme").says(0, &["4 unconfirmed", "0 delivered"]);
    acme.run("waybill job give-up a --reason refused").says(4, &["Settle that file"]);
    acme.dismiss("a").is(200, &["0 of 1", "Settle that file"]);

    let story = acme.ok("waybill job explain a --json").json();
    let advised = story["recommended"]["command"].as_str().expect("there is advice");
    acme.ok(&advised.replace("WHY", "advised").replace("WHERE", "mail").replace("YOU", "rosa"));
    acme.run("waybill job give-up a --reason refused")
        .refuses(4, "RowsOwed")
        .says(4, &["a-1.csv, a-2.csv", "all-owed"]);
    acme.ok("waybill job give-up a --rows all-owed --reason discarded");
    acme.delivered("b").await?;
    assert_eq!([ids(&acme, "b-1"), ids(&acme, "b-2")], [[1, 2], [3, 4]]);
    acme.until("waybill status", "Nothing needs attention").await.map(drop)
}
