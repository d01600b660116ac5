//! Finding the file that had a row, skipping rows, sending them again, and confirming the ledger.

use serde_json::json;
use waybill_tests::ApiHost;
use waybill_tests::sftp_partner::{DECIDED, KEEPS};
use waybill_tests::sftp_server::{Action, Fault, Gate, When};

use crate::http::console::browse;

use super::{DESTINATIONS, add, dump_while_stopped, ids, next_file, payments, sql};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn rows_can_be_found_skipped_and_sent_again_and_a_dry_run_changes_nothing() -> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "once", "").await?;
    acme.no_later_checks();
    let acme = ApiHost::of(acme, "").await?;
    let remote = |command: &str| acme.run(&format!("{} waybill row {command}", acme.admin.environment()));
    acme.run("waybill row skip acme --dry-run").says(0, &["DryRun", "2 rows"]);
    acme.run("waybill row find 1").says(3, &["NoSuchRow", "leading zeros"]);
    // A key that occurs twice undoes the whole skip.
    sql(&acme, "INSERT INTO source.payments VALUES (3), (3)");
    remote("skip acme --reason moved").says(4, &["rows 3 and 4", "row_key"]);
    sql(&acme, "DELETE FROM source.payments WHERE id = 3");
    acme.run("waybill row skip acme --reason moved").says(0, &["Skipped:", " 2 rows"]);
    sql(&acme, "INSERT INTO source.payments VALUES (3), (987654321)");
    assert_eq!(next_file(&acme, "a").await?, [3, 987_654_321]);
    remote("find id=987654321").says(0, &["id=987654321 for acme", "delivered in the file a.csv"]);
    acme.run("waybill row find 1 --destination acme").says(0, &["skipped", "rosa", "moved"]);
    acme.run("waybill row find 1 2").says(3, &["NoSuchRow", "each column", "can be found by id"]);

    remote("resend acme 1 987654321 8 --dry-run").says(0, &["DryRun", "2 rows", "“8”"]);
    remote("resend acme 987654321 8 --reason bounced").says(0, &["Marked 1 row"]);
    remote("resend acme 987654321 --reason bounced").says(3, &["NoSuchRow"]);
    assert_eq!(next_file(&acme, "b").await?, [987_654_321]);
    remote("find 987654321").says(0, &["b.csv", "2 times", "a.csv", "resending by", "bounced"]);
    acme.run("waybill row resend acme --job a --reason discarded").says(0, &["Marked 1 row"]);

    acme.server.once(When::Before, Action::Link, Fault::CutThen(Gate::default()));
    acme.becomes(&acme.create("c"), "OutcomeUnknown").await?;
    remote("resend acme 3 --dry-run").says(0, &["unknown (c)"]);
    acme.ok(&format!("waybill job settle c --outcome not-delivered {DECIDED}"));
    acme.run("waybill row resend acme --job c --reason lost").says(3, &["NoSuchRow", "not arrive"]);
    assert_eq!(next_file(&acme, "d").await?, [3]);
    acme.ok(&format!("waybill job settle c --outcome delivered --anyway {DECIDED}"));
    remote("find 3").says(0, &["delivered twice"]);

    // The list is larger than the body of any other request may be.
    let many = (100_000..110_000).map(|id| id.to_string()).collect::<Vec<_>>().join("\n");
    let body = json!({ "key_file": many, "reason": "r", "dry_run": true, "anyway": true });
    acme.admin.post("/v1/destinations/acme/row-skips", &body).is(200, &["would record 10,000 rows"]);
    let too_many = json!({ "keys": vec!["1"; 200_001], "reason": "asked" });
    std::fs::write(acme.path("too-many.json"), too_many.to_string())?;
    acme.run(&format!(
        "{} /usr/bin/curl -sS --noproxy '*' -w ' status %{{http_code}}' -H \"Authorization: Bearer $WAYBILL_TOKEN\" -H '{}' \
             --json @too-many.json $WAYBILL_SERVER/v1/destinations/acme/row-releases",
        acme.admin.environment(),
        waybill_tests::api_host::new_key()
    ))
    .says(0, &["200,000 keys", "status 400"]);
    acme.admin.get("/jobs?q=987654321").is(200, &["Delivered", "acme, b"]);
    acme.run("waybill partner show acme").says(0, &["sent once", "key is id."]);
    sql(&acme, "INSERT INTO source.payments VALUES (5), (6)");
    browse(&acme, &acme.admin.url, &acme.admin.token, "rows");
    assert_eq!(next_file(&acme, "e").await?, [2, 6]);
    assert!(!(acme.ok("pg_dump --exclude-schema source $DB").stdout + &acme.host.log()).contains("987654321"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_new_partner_gets_its_row_key_from_an_option() -> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "once", "").await?;
    let add_feed = "mkdir -p in; waybill partner add feed --to in --from-env DB --all-rows --file-name {key}.csv --no-input \
                    --sql 'SELECT id FROM source.payments WHERE at >= :delivered_until::timestamptz - make_interval(days => 1)'";
    acme.run(add_feed).says(2, &["--row-key id"]);
    acme.run(&format!("{add_feed} --row-key number")).says(4, &["QueryRefused", "row_key", "\"number\""]);
    acme.ok(&format!("{add_feed} --row-key id"));
    let _host = acme.host().await?;
    acme.ok("waybill job create --destination feed --key a --wait");
    add(&acme, 3);
    acme.ok("waybill job create --destination feed --key b --wait");
    assert_eq!([acme.read("in/a.csv")?, acme.read("in/b.csv")?], ["id\r\n1\r\n2\r\n", "id\r\n3\r\n"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn after_a_restore_jobs_wait_until_a_person_lists_the_rows_whose_delivery_was_lost() -> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "once", "").await?;
    let host = acme.host().await?;
    acme.delivered("a").await?;
    let host = dump_while_stopped(&acme, host).await?;
    sql(&acme, "INSERT INTO source.payments VALUES (3), (4)");
    assert_eq!(next_file(&acme, "lost").await?, [3, 4]);
    host.stop();
    acme.ok("psql -q -v ON_ERROR_STOP=1 $DB -f dump.sql");
    sql(&acme, "DELETE FROM source.payments WHERE id = 4");
    add(&acme, 5);

    acme.ok(r"printf '\357\273\277amount;id\r\n10;2\r\n10;3\r\n10;4\r\n' >received.csv");
    let skip = "waybill row skip acme --keys received.csv --reason listed";
    acme.run(skip).says(4, &["database accept"]);
    acme.run("waybill partner resume acme --rows-complete --reason early").says(4, &["database accept"]);
    acme.ok("waybill database accept --all --lost a-minute");
    let _host = acme.host().await?;
    let job = acme.create("b");
    acme.tells(&job, "--rows-complete").await?;
    for (flag, start) in [("--dry-run", "DryRun"), ("", "Skipped:")] {
        acme.run(&format!("{skip} {flag}")).says(0, &[start, "2 rows", "1 other row", ": “4”.", "--rows-complete"]);
    }
    acme.ok("waybill partner resume acme --rows-complete --reason compared");
    acme.becomes(&job, "Completed").await?;
    assert_eq!(ids(&acme, "b"), [5]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn after_a_new_row_key_jobs_wait_for_a_skip_and_rows_of_a_waiting_file_cannot_be_resent() -> anyhow::Result<()> {
    let acme = payments(&[KEEPS, "min_rows = 2"], "once", "keep_files = '1h'").await?;
    let host = acme.host().await?;
    acme.delivered("a").await?;
    host.stop();
    acme.edit(DESTINATIONS, "row_key = ['id']", "row_key = ['id', 'amount']");
    let _host = acme.host().await?;
    let job = acme.create("b");
    acme.tells(&job, "--rows-complete").await?;
    acme.run("waybill row skip acme --all --reason sent-before").says(0, &["Skipped:", " 2 rows"]);
    acme.run("waybill row find 1").says(0, &["a.csv", "no longer in use"]);
    add(&acme, 3);
    acme.ok("waybill partner resume acme --rows-complete --reason skipped");
    acme.tells(&job, "job approve").await?;

    acme.run("waybill row find amount=10 id=3").says(0, &["b.csv", "not been sent"]);
    acme.run("waybill row resend acme 1 10 3 10 --reason again").says(4, &["NotLeftYet"]);
    acme.run("waybill row resend acme 1 --reason again").says(2, &["id, amount"]);
    acme.run("waybill row skip acme --dry-run").says(0, &["1 of the skipped"]);
    acme.ok("waybill job approve b --reason fine");
    acme.becomes(&job, "Completed").await?;
    assert_eq!(ids(&acme, "b"), [3]);
    Ok(())
}
