//! Giving up or retrying a file: the decision states what happens to the file's rows.

use waybill_tests::ApiHost;
use waybill_tests::sftp_partner::{ANSWERS, KEEPS};

use super::{DESTINATIONS, add, ids, next_file, payments, sql, state};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn rows_that_were_paid_by_hand_are_not_paid_again_and_later_jobs_go_on() -> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "once", "in_order = true").await?;
    acme.edit(DESTINATIONS, "row_key =", "max_rows = 2\nrow_key =");
    add(&acme, 3);
    let acme = ApiHost::of(acme, "").await?;
    acme.unsent("a").await?;
    acme.run("waybill job give-up a --reason 'paid by hand'").says(4, &["owed 2 rows?"]);
    acme.dismiss("a").is(200, &["0 of 1", "owed 2 rows?"]);
    acme.admin.post("/v1/jobs/a/releases", &serde_json::json!({ "reason": "paid" })).is(409, &["owed 2 rows?"]);
    acme.run("waybill job give-up a --rows written-off --dry-run").says(0, &["--confirm", "2 rows"]);
    acme.ok("waybill job give-up a --rows written-off --reason 'paid by hand'");
    assert_eq!((next_file(&acme, "b").await?, state(&acme, "a").as_str()), (vec![3], "dismissed"));
    acme.run("waybill job explain a").says(0, &["written off"]).omits(&["Next:"]);
    acme.run("waybill job give-up b --rows owed --reason slip").says(4, &["AlreadyDelivered"]);

    acme.ok("waybill job create --destination acme --key c --not-before 2999-01-01T00:00:00Z");
    acme.run("waybill job give-up c --rows written-off --reason mailed").says(4, &["RowsUnknown"]);
    acme.ok("waybill job give-up c --rows owed --reason mailed");
    acme.becomes("c", "Canceled").await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_approver_sees_totals_and_withdrawn_rows_and_refusing_a_file_puts_its_rows_on_hold() -> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "once", "approval = true").await?;
    acme.edit(DESTINATIONS, "row_key =", "amount = 'amount'\nrow_key =");
    let acme = ApiHost::of(acme, "").await?;
    let approver = acme.client("anna --role approver").environment();
    add(&acme, 3);
    acme.tells(&acme.create("a"), "job approve").await?.says(0, &["30 in 3 rows"]);
    sql(&acme, "UPDATE source.payments SET id = 4 WHERE id = 3");
    acme.tells(&acme.create("b"), "job approve").await?;
    acme.run("waybill job explain a").says(0, &["no longer returns 1 of"]);
    acme.run(&format!("{approver} waybill job give-up a --rows written-off --reason wrong"))
        .refuses(4, "Forbidden")
        .says(4, &["only refuse"]);
    acme.run(&format!("{approver} waybill job give-up a --reason 'wrong amounts'")).says(0, &["On hold", "3 rows"]);
    sql(&acme, "UPDATE source.payments SET amount = 12 WHERE id = 2");
    acme.tells(&acme.create("c"), "job approve").await?.says(0, &["12 in 1 row", "1 with new values"]);
    acme.run("waybill status").says(4, &["Failed: acme", "anna refused", "wrong amounts"]);

    // The retry has only the row that no other file has taken, and needs its own approval.
    acme.ok("waybill job explain a").says(0, &["job retry a"]);
    acme.ok("waybill job retry a --reason corrected");
    acme.tells("a", "job approve").await?.says(0, &["10 in 1 row", "anna refused", "1 unchanged"]);
    assert_eq!(acme.publishes("a"), 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn prb_01_the_problem_of_a_refused_file_closes_when_its_retried_rows_have_arrived() -> anyhow::Result<()> {
    let acme = payments(&[KEEPS, ANSWERS], "once", "").await?;
    let acme = ApiHost::of(acme, "").await?;
    acme.delivered("a").await?;
    acme.server.put("/a.csv.ack", "NO a")?;
    acme.until("waybill job explain a", "job retry a").await?;
    acme.dismiss("a").is(200, &["0 of 1", "2 refused rows"]);
    acme.ok("waybill job retry a --reason fixed");
    assert_eq!(state(&acme, "a"), "rows_to_follow");
    assert_eq!((next_file(&acme, "b").await?, state(&acme, "a").as_str()), (vec![1, 2], "rows_settled"));

    // Without a watermark, a later file does not prove that it has the rows of a build that broke off.
    add(&acme, 3);
    sql(&acme, "ALTER TABLE source.payments RENAME amount TO sum");
    acme.becomes(&acme.create("c"), "Failed/BuildFailed").await?;
    sql(&acme, "ALTER TABLE source.payments RENAME sum TO amount");
    assert_eq!((next_file(&acme, "d").await?, state(&acme, "c").as_str()), (vec![3], "failed"));
    acme.run("waybill job explain c").says(0, &["later delivery d", "job give-up c"]).omits(&["Fix the cause"]);
    acme.ok("waybill job give-up c --rows owed --reason followed");
    assert_eq!(state(&acme, "c"), "dismissed");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_edit_cannot_take_its_period_from_a_scheduled_job() -> anyhow::Result<()> {
    let acme = waybill_tests::SftpPartner::new(&[KEEPS]).await?;
    acme.set_query("SELECT :period_start AS since, :period_end AS until");
    acme.rule("acme", "[[destination.schedule]]\nname = 'yearly'\ncron = '0 0 1 1 *'");
    acme.serve(&["acme"]).await?.stop();
    let job = acme.ok("waybill partner run acme --json").json()["job"].clone();
    acme.run(&format!("waybill job edit {job} --version 1 --scope period_start=a --scope period_end=b"))
        .says(4, &["NotChanged", "period_start"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn refusing_one_copy_of_a_file_does_not_resend_its_rows_while_the_other_is_not_refused() -> anyhow::Result<()> {
    let acme =
        ApiHost::of(payments(&[KEEPS, ANSWERS], "once", "keep_files = '1d'\napproval = true").await?, "").await?;
    let approver = acme.client("anna --role approver");
    let approve = async |key: &str| {
        acme.tells(key, "job approve").await?;
        let checksum =
            acme.ok(&format!("waybill job explain {key} --json")).json()["recommended"]["action"]["checksum"].clone();
        acme.ok(&format!(
            "{} waybill job approve {key} --checksum {checksum} --reason right --wait",
            approver.environment()
        ));
        anyhow::Ok(())
    };
    approve(&acme.create("a")).await?;
    let plan = acme.ok("waybill job resend a --name second.csv --dry-run --json").json();
    let confirmed =
        |name: &str| format!("waybill job resend a --name {name} --reason lost --confirm {}", plan["plan_code"]);
    acme.run(&confirmed("third.csv")).says(4, &["PlanChanged", "as third.csv"]);
    acme.ok(&confirmed("second.csv"));
    acme.run("waybill job resend a --name third.csv --dry-run").says(4, &["ResendOpen"]);
    acme.until("waybill job preview a/resend-1", "second copy").await?.omits(&["in line with"]);
    let refusal = format!("{} waybill job give-up a/resend-1 --dry-run", approver.environment());
    acme.run(&refusal).says(0, &["--confirm"]).omits(&["On hold", "interrupted"]);

    approve("a/resend-1").await?;
    acme.run(&confirmed("second.csv")).says(4, &["PlanChanged", "already has 1 resend"]);
    acme.server.put("/a.csv.ack", "NO a")?;
    acme.until("waybill job explain a", "Send none").await?.omits(&["job retry"]);
    acme.run("waybill job retry a --reason fixed").says(4, &["AlreadyDelivered"]);
    acme.run("waybill row resend --job a --reason fixed").says(4, &["OtherCopy", "a/resend-1", "--anyway"]);
    acme.run("waybill row resend --job a --anyway --reason 'they have no copy'").says(0, &["2 rows"]);
    acme.run("waybill job explain a").says(0, &["waybill partner run acme"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_refused_file_is_not_retried_while_its_resend_counts() -> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "once", "keep_files = '1d'").await?;
    let _host = acme.host().await?;
    acme.delivered("a").await?;
    acme.ok("waybill answer add --job a --result refused --reason phoned; waybill partner disable acme --reason wait");
    acme.ok("waybill job resend a --name again.csv --reason asked");
    acme.ok("waybill job explain a --full").omits(&["job retry"]);
    acme.ok("waybill job settle a --outcome not-delivered --reason refused --evidence phoned");
    let retry = "waybill job retry a --file-removed --reason fixed";
    acme.run(retry).refuses(4, "OtherCopy");
    acme.ok("waybill partner resume acme --reason ready");
    acme.becomes("a/resend-1", "Completed").await?;
    acme.run(retry).refuses(4, "OtherCopy");
    acme.ok("waybill job explain a --full").omits(&["job retry", "job create"]);
    assert_eq!((acme.publishes("a"), ids(&acme, "again")), (1, vec![1, 2]));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_recorded_refusal_needs_attention_without_a_check_and_the_later_check_reopens_nothing() -> anyhow::Result<()>
{
    let acme = payments(&[KEEPS], "once", "").await?;
    let _host = acme.host().await?;
    acme.delivered("a").await?;
    acme.ok("waybill partner disable acme --reason wait; waybill answer add --job a --result refused --reason phoned");
    acme.run("waybill status").says(4, &["The partner refused this file"]);
    acme.ok("waybill job retry a --reason fixed; waybill partner resume acme --reason ready");
    acme.until("psql $DB -Atc 'SELECT detail FROM export_attempt_events'", "statement.json").await?;
    assert_eq!(next_file(&acme, "b").await?, [1, 2]);
    acme.until("waybill status", "Closed. All its rows were delivered").await?.omits(&["Refused"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_edit_cannot_move_the_start_of_a_job_past_its_latest_time() -> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "once", "").await?;
    acme.host().await?.stop();
    acme.ok("waybill job create --destination acme --key a --not-after 2998-01-01T00:00:00Z");
    acme.run("waybill job edit a --version 1 --not-before 2999-01-01T00:00:00Z").says(4, &["NotChanged", "expire"]);
    acme.ok("waybill job edit a --version 1 --not-before 2997-01-01T00:00:00Z");
    acme.run("waybill job retry a --reason early").says(4, &["NotReplaceable", "in progress"]).omits(&["Unknown"]);
    Ok(())
}
