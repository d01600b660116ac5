//! Retry, give-up and the other commands on a job show a plan of what they will send, and send nothing else.

use serde_json::json;
use waybill_tests::sftp_partner::{DECIDED, KEEPS};
use waybill_tests::{ApiHost, Process, SftpPartner};

use super::write_off_groups::write_off_with_retried_rows;
use super::{DESTINATIONS, MANIFEST, dump_while_stopped, ids, payments, sql};
use crate::answers::{BY_FILE, answer, read_answers};
use crate::database::recoveries::{recover, restore};

const READER: &str = "builtin = 'csv'\nname = 'out/*'\nunnamed_rows = 'accepted'";

/// Twelve payments, in files of four.
pub(crate) async fn payments_in_sets() -> anyhow::Result<SftpPartner> {
    let acme = payments(&[KEEPS], "once", "").await?;
    sql(&acme, "INSERT INTO source.payments SELECT generate_series(3, 12)");
    acme.edit(DESTINATIONS, "row_key =", "amount = 'amount'\nrow_key =");
    acme.ok(&format!("sed -i '/^name = /d' {MANIFEST}"));
    acme.edit(
        MANIFEST,
        "[options]",
        "[[member]]\nname = '{key}-{part}.csv'\nquery = 'rows'\nsplit = { rows = 4 }\n[options]",
    );
    read_answers(&acme, READER, BY_FILE).map(|()| acme)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_advised_retry_of_a_set_sends_only_its_refused_rows_and_only_as_confirmed() -> anyhow::Result<()> {
    let acme = ApiHost::of(payments_in_sets().await?, "").await?;
    acme.delivered("a").await?;
    answer(&acme, "first", "file,row,result,reason\na-1.csv,1,accepted,\n").await?;
    acme.ok("waybill answer add --job a --result refused --reason phoned");
    acme.until("waybill job explain a --json", "\"contradicted\"").await?;
    acme.run("waybill job retry a --dry-run").says(0, &["4 refused rows (total 40)", "waybill partner run acme"]);

    let advised = acme.admin.get("/v1/jobs/a/explanation").at("/recommended/request/path");
    let code = acme.admin.post(&advised, &json!({ "dry_run": true })).is(200, &[]).at("/plan_code");
    answer(&acme, "row", "file,row,result,reason\na-2.csv,6,refused,closed\n").await?;
    acme.admin.post(&advised, &json!({ "reason": "fixed", "confirm": code })).is(409, &["PlanChanged"]);

    // With refusals in two of its files, the set can only be given up as a whole.
    acme.ok("waybill partner retire acme --reason ended");
    let give_up = acme.ok("waybill job explain a/2 --json").json()["recommended"]["request"]["path"].clone();
    let terms = json!({ "rows": "written_off", "dry_run": true });
    let plan = acme.admin.post(give_up.as_str().unwrap(), &terms).is(200, &[]);
    assert_eq!(plan.at("/plan/written_off/sums/0/amount"), "50");
    acme.ok("waybill partner resume acme --reason renewed");

    let shown = acme.ok("waybill job retry a --dry-run --json").json();
    assert_eq!(shown["plan"]["sent"]["sums"][0]["amount"], "50");
    acme.ok(&format!("waybill job retry a --reason fixed --confirm {}", shown["plan_code"]));
    acme.delivered("b").await?;
    assert_eq!([ids(&acme, "b-1"), ids(&acme, "b-2")].concat(), [6, 9, 10, 11, 12]);
    acme.run("waybill job retry a --reason again").says(4, &["AlreadyDelivered"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn no_retry_is_advised_whose_file_would_fail_on_its_name() -> anyhow::Result<()> {
    let acme = super::pieces::warehouse().await?;
    read_answers(&acme, READER, &BY_FILE.replace("'row'", "'order,line'"))?;
    let _host = acme.host().await?;
    acme.delivered("mon").await?;
    answer(&acme, "line", "file,order,line,result,reason\norder-2.csv,2,20,refused,sold out\n").await?;
    acme.run("waybill job explain mon-p2").says(0, &["job give-up mon-p2"]).omits(&["job retry"]);
    acme.run("waybill job retry mon --reason fixed").says(4, &["NotReplaceable", "{key}"]);
    let done = acme.ok("waybill job give-up mon --rows written-off --reason phoned --json").json();
    assert_eq!(done["plan"]["written_off"]["sums"][0]["amount"], "20");

    // A piece that was refused as a whole can take its name again.
    acme.ok("waybill answer add --job mon-p1 --result refused --reason phoned");
    acme.until("waybill job explain mon-p1", "job settle mon-p1").await?;
    assert!(acme.server.collect("/order-1.csv"));
    acme.ok(&format!("waybill job settle mon-p1 --outcome not-delivered {DECIDED}"));
    acme.run("waybill job explain mon-p1").says(0, &["keep its rows owed"]);
    acme.ok("waybill job give-up mon-p1 --rows owed --reason removed");
    acme.delivered("tue").await?;
    assert_eq!(super::pieces::arrivals(&acme, [1, 2, 3]), [2, 1, 1]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_write_off_of_a_run_covers_its_retried_rows_once_that_is_confirmed() -> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "once", "").await?;
    sql(&acme, "INSERT INTO source.payments VALUES (3), (4)");
    acme.edit(
        MANIFEST,
        "[contract]",
        "[[member]]\nquery = 'rows'\nname = '{key}.csv'\npieces = { rows = 2 }\n[contract]",
    );
    read_answers(&acme, READER, BY_FILE)?;
    let _host = acme.host().await?;
    acme.delivered("a").await?;
    answer(&acme, "both", "file,row,result,reason\na-p1.csv,1,refused,\na-p2.csv,3,refused,\n").await?;
    acme.ok("waybill job retry a-p1 --reason fixed");
    let plan = write_off_with_retried_rows(&acme, "a");
    assert_eq!([&plan["written_off"]["count"], &plan["retried"]["count"]], [2, 1]);
    acme.becomes(&acme.create("b"), "Rejected").await?;
    assert_eq!(super::state(&acme, "b"), "nothing_to_send");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn rows_that_were_refused_in_an_abandoned_set_still_need_a_decision() -> anyhow::Result<()> {
    let acme = payments_in_sets().await?;
    let _host = acme.host().await?;
    acme.server.put("/a-3.csv", "a stranger's file")?;
    sql(&acme, "INSERT INTO source.payments VALUES (13)");
    acme.create("a");
    acme.tells("a", "--file-removed").await?;
    acme.ok("waybill job give-up a --rows written-off --reason 'paid by hand'");
    answer(&acme, "rows", "file,row,result,reason\na-1.csv,1,refused,closed\na-2.csv,5,refused,closed\n").await?;
    acme.until("waybill status --json", "\"state\": \"rows_refused\"").await?;

    acme.until("waybill job explain a/1", "job give-up")
        .await?
        .says(0, &["job retry a/1"])
        .omits(&["only part of the set"]);
    acme.ok("waybill job retry a/1 --reason fixed");
    acme.delivered("b").await?;
    assert_eq!(ids(&acme, "b-1"), [1]);
    acme.run("waybill job give-up a/2 --rows written-off --reason 'paid by hand'").says(0, &["1 refused row"]);

    // Refusals in several files are written off together, by giving the set up again.
    answer(&acme, "more", "file,row,result,reason\na-1.csv,2,refused,closed\na-2.csv,6,refused,closed\n").await?;
    let give_up =
        |job: &str| acme.run(&format!("waybill job give-up {job} --rows written-off --reason 'paid by hand'"));
    give_up("a/1").refuses(4, "RowsOwed").says(4, &["whole set"]);
    give_up("a").says(0, &["2 refused rows (total 20)"]);
    acme.run("waybill partner balance acme").says(0, &["8 skipped"]).omits(&["refused"]);
    acme.until("waybill status", "Nothing needs attention").await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_write_off_also_covers_the_files_of_a_set_whose_jobs_end_after_the_last_files_job() -> anyhow::Result<()> {
    let acme = payments_in_sets().await?;
    let host = acme.host().await?;
    acme.server.put("/a-2.csv", "a stranger's file")?;
    sql(&acme, "INSERT INTO source.payments SELECT generate_series(13, 80)");
    acme.create("a");
    acme.tells("a", "--file-removed").await?;
    host.stop();
    // Any job can be woken at any time. Here the job of the last file is, and so it ends before the others.
    acme.run("waybill job cancel a --reason broken").says(4, &[]);
    sql(&acme, "SELECT wake_job(id) FROM export_jobs WHERE delivery_key = 'a'");

    let _host = acme.start("exec waybill serve")?;
    acme.until("waybill job give-up a --rows written-off --reason 'paid by hand'", "later files: 76 rows").await?;
    sql(&acme, "INSERT INTO source.payments VALUES (81)");
    acme.delivered("b").await?;
    assert_eq!(ids(&acme, "b-1"), [81]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_row_can_be_sent_again_after_its_file_of_a_set_was_replaced() -> anyhow::Result<()> {
    let acme = payments_in_sets().await?;
    let _host = acme.host().await?;
    acme.server.put("/a-2.csv", "a stranger's file")?;
    let set = acme.create("a");
    acme.tells("a", "--file-removed").await?;
    acme.server.collect("/a-2.csv");
    acme.ok("waybill job retry a --reason removed");
    acme.becomes(&set, "Completed").await?;

    acme.ok("waybill row resend acme 5 --reason lost");
    acme.delivered("b").await?;
    assert_eq!(ids(&acme, "b-1"), [5]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_advice_for_a_file_whose_rows_were_sent_again_first_points_to_other_refusals_in_its_set()
-> anyhow::Result<()> {
    let acme = payments_in_sets().await?;
    let _host = acme.host().await?;
    acme.delivered("a").await?;
    acme.ok("waybill row resend acme 1 2 3 4 --reason phoned");
    acme.delivered("b").await?;
    acme.ok("waybill answer add --job a/1 --result refused --reason confirmed");
    acme.until("waybill job explain a/1 --json", "give this file up").await?;

    answer(&acme, "row", "file,row,result,reason\na-2.csv,6,refused,closed\n").await?;
    acme.until("waybill job explain a/1 --json", "retry the set").await?;
    acme.ok("waybill job retry a --reason fixed");
    acme.delivered("c").await?;
    assert_eq!(ids(&acme, "c-1"), [6]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_set_that_was_built_again_does_not_wait_for_its_own_files() -> anyhow::Result<()> {
    let acme = payments_in_sets().await?;
    sql(&acme, "ALTER TABLE source.payments ADD payee text DEFAULT 'Łucja'");
    acme.edit(DESTINATIONS, "id, amount", "id, amount, payee");
    acme.edit(MANIFEST, "[options]", "[options]\nencoding = 'windows-1252'");
    let _host = acme.host().await?;
    acme.becomes(&acme.create("a"), "Failed/BuildFailed").await?;
    sql(&acme, "UPDATE source.payments SET payee = 'Lucja'");
    acme.server.put("/a-2.csv", "a stranger's file")?;
    acme.ok("waybill job retry a --reason fixed");
    acme.until("waybill job explain a/2 --json", r#""state": "Failed/FinalNameOccupied""#).await?;

    let story = acme.ok("waybill job explain a/2 --json").json();
    assert_eq!(story["keyed_rows"]["owed"]["counts"], json!({}));
    assert!(story["recommended"]["request"]["path"].as_str().unwrap().contains("/actions/retry"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_recovery_knows_that_a_row_of_an_incomplete_set_was_sent_again() -> anyhow::Result<()> {
    let acme = payments_in_sets().await?;
    let host = acme.host().await?;
    acme.server.put("/a-2.csv", "a stranger's file")?;
    acme.create("a");
    acme.tells("a", "--file-removed").await?;
    let host = dump_while_stopped(&acme, host).await?;
    acme.ok("waybill row resend acme 1 --reason returned");
    acme.delivered("b").await?;
    host.stop();

    let _host = restore(&acme).await?;
    recover(&acme).says(0, &["1 delivery record"]);
    acme.run("waybill row find 1").says(0, &["before the restore"]).omits(&["twice"]);
    Ok(())
}

/// A set whose first file is settled as delivered, and whose second has an unknown outcome.
async fn set_without_proof() -> anyhow::Result<(SftpPartner, Process)> {
    let acme = payments_in_sets().await?;
    acme.edit(MANIFEST, "publishes_whole = true", "publishes_whole = false");
    acme.edit(MANIFEST, "[options]", "[limits]\nread_back_mib = 0\n[options]");
    let host = acme.host().await?;
    acme.create("a");
    acme.until("waybill job explain a/1 --json", r#""state": "OutcomeUnknown""#).await?;
    acme.ok(&format!("waybill job settle a/1 --outcome delivered {DECIDED}"));
    acme.becomes("a/2", "OutcomeUnknown").await.map(|()| (acme, host))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_unknown_outcome_in_a_set_must_be_settled_before_the_failure_of_an_earlier_file_is_handled()
-> anyhow::Result<()> {
    let (acme, _host) = set_without_proof().await?;
    acme.ok(&format!("waybill job settle a/1 --outcome not-delivered --anyway {DECIDED}"));
    assert_eq!(super::state(&acme, "a"), "unknown");
    acme.run("waybill job explain a/1").says(0, &["Settle its outcome first"]).omits(&["give-up"]);
    acme.run("waybill job give-up a --rows owed --reason broken").says(4, &["OutcomeUnknown"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn row_03_giving_up_a_refused_file_writes_off_no_row_of_a_file_with_an_unknown_outcome() -> anyhow::Result<()> {
    let (acme, _host) = set_without_proof().await?;
    let refusals = [5, 6, 7, 8].map(|id| format!("a-2.csv,{id},refused,closed\n")).concat();
    answer(&acme, "second", format!("file,row,result,reason\n{refusals}")).await?;
    acme.ok("waybill answer add --job a/1 --result refused --reason phoned");
    acme.until("waybill job give-up a/1 --rows written-off --reason 'paid by hand'", "4 refused rows").await?;
    acme.run("waybill partner balance acme").says(0, &["4 refused", "4 skipped"]);

    acme.ok(&format!("waybill job settle a/2 --outcome delivered {DECIDED}"));
    acme.run("waybill partner balance acme").says(0, &["4 refused", "4 skipped"]);
    acme.until("waybill job give-up a/2 --rows written-off --reason 'paid by hand'", "4 refused rows").await?;
    acme.run("waybill partner balance acme").says(0, &["8 skipped"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn retrying_a_refused_file_does_not_hide_another_file_that_blocks_its_set() -> anyhow::Result<()> {
    let acme = payments_in_sets().await?;
    acme.edit(MANIFEST, "publishes_whole = true", "publishes_whole = false");
    acme.edit(MANIFEST, "[options]", "[limits]\nread_back_mib = 0\n[options]");
    let _host = acme.host().await?;
    let state_of_set = || acme.listed("a")["file_state"].clone();
    acme.create("a");
    acme.until("waybill job explain a/1 --json", r#""state": "OutcomeUnknown""#).await?;
    acme.ok(&format!("waybill job settle a/1 --outcome delivered {DECIDED}"));
    acme.becomes("a/2", "OutcomeUnknown").await?;
    acme.ok("waybill answer add --job a/1 --result refused --reason phoned");
    acme.until("waybill job list --key a --json", "\"contradicted\"").await?;
    acme.ok("waybill job retry a/1 --reason corrected");

    assert_eq!(state_of_set(), "unknown");
    acme.run("waybill job explain a/2").says(0, &["job settle a/2"]);
    acme.ok(&format!("waybill job settle a/2 --outcome not-delivered {DECIDED}"));
    assert_eq!(state_of_set(), "failed");
    acme.until("waybill status", "Failed").await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn dismissing_the_dispute_about_one_file_of_a_set_writes_off_no_row_of_another() -> anyhow::Result<()> {
    let acme = payments_in_sets().await?;
    let acme = ApiHost::of(acme, "").await?;
    acme.delivered("a").await?;
    acme.ok("waybill row resend acme 1 2 3 4 --reason phoned");
    acme.delivered("b").await?;
    for (job, count) in [("a/2", 1), ("a/1", 2)] {
        acme.ok(&format!("waybill answer add --job {job} --result refused --reason phoned"));
        let disputes = "psql $DB -Atc \"SELECT 'disputes', count(*) FROM events WHERE type = 'job.contradicted'\"";
        acme.until(disputes, &format!("disputes|{count}")).await?;
    }
    acme.dismiss("a/1").is(200, &["0 of 1", "whole set"]);
    acme.run("waybill partner balance acme").says(0, &["4 refused", "0 skipped"]);
    Ok(())
}
