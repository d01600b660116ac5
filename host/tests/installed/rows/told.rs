//! What people are told about rows: by a preview, a job's explanation, a restore and a purge.

use waybill_tests::sftp_partner::{DECIDED, KEEPS};
use waybill_tests::sftp_server::{Action, Fault, Gate, When};

use super::{DESTINATIONS, add, ids, payments, sql};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn previews_and_explanations_say_which_rows_are_sent_and_which_arrived_twice() -> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "once", "").await?;
    acme.edit(DESTINATIONS, "ORDER BY id", "WHERE at >= :delivered_until::timestamptz - interval '1 day' ORDER BY id");
    acme.no_later_checks();
    let host = acme.host().await?;
    acme.delivered("a").await?;
    add(&acme, 3);
    acme.run("waybill partner preview acme").says(0, &["1 row,", "3,10", "omits 2 rows"]);
    acme.run("waybill partner preview acme --rows 10").says(0, &["already sent"]);
    acme.run("waybill partner run acme --dry-run").says(0, &["except those"]);
    assert_eq!((acme.count("row_batches"), acme.count("row_entries")), (1, 2));

    add(&acme, 5);
    acme.server.once(When::Before, Action::Link, Fault::CutThen(Gate::default()));
    acme.becomes(&acme.create("b"), "OutcomeUnknown").await?;
    acme.explain("b").says(0, &["selected 2 rows", "2 already in"]);
    acme.ok(&format!("waybill job settle b --outcome not-delivered {DECIDED}"));
    acme.run("waybill job explain b").says(0, &["rows go into the next file"]);
    sql(&acme, "INSERT INTO source.payments VALUES (0), (4)");
    acme.delivered("c").await?;
    assert_eq!(ids(&acme, "c"), [0, 3, 4, 5]);
    acme.run("waybill job explain b").says(0, &["None of its rows", "later delivery c"]).omits(&["Next:"]);

    acme.run(&format!("waybill job settle b --outcome delivered --anyway {DECIDED}"))
        .says(0, &["2 rows arrived twice", "1, 2 of b.csv", "2, 4 of c.csv", "“c”"]);
    acme.run("waybill job explain c").says(0, &["2, 4 of c.csv", "1, 2 of b.csv", "“b”"]);
    acme.run("waybill job explain c --json").says(0, &[r#""arrived_twice": 2"#, r#""other_row": 2"#]);
    acme.run("waybill job explain a --json").says(0, &[r#""arrived_twice": 0"#]);

    host.stop();
    add(&acme, 1);
    acme.run("waybill partner preview acme").says(4, &["BuildFailed", "(id)", "row_key"]);
    acme.edit(DESTINATIONS, "['id']", "['number']");
    acme.run("waybill partner check acme").says(4, &["CONTRADICTS", "row_key", "\"number\""]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_purge_considers_only_settled_rows_and_after_a_restore_the_unconfirmed_ledger_is_reported()
-> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "once", "keep_rows = '1s'").await?;
    acme.no_later_checks();
    let host = acme.host().await?;
    acme.delivered("a").await?;
    add(&acme, 3);
    acme.server.once(When::Before, Action::Link, Fault::CutThen(Gate::default()));
    let unknown = acme.create("b");
    acme.becomes(&unknown, "OutcomeUnknown").await?;
    acme.run("waybill job explain b").says(0, &["unconfirmed"]);
    sql(&acme, "INSERT INTO source.payments VALUES (4), (5)");
    acme.delivered("c").await?;
    let purge = "waybill purge --admin-url $DB";
    acme.until(&format!("{purge} --dry-run"), " 2 older keys").await?;
    acme.run(purge).says(0, &["Purged", " 2 older keys"]);
    acme.run("waybill partner preview acme").says(0, &["omits 5 rows"]);

    host.stop();
    acme.ok("waybill database restored --reason snapshot");
    acme.run(purge).says(4, &["recovery mode"]);
    let waits = ["waybill partner resume acme --rows-complete --reason", "waybill row skip"];
    acme.run("waybill database accept --all --lost an-hour --dry-run").says(0, &waits);
    acme.run("waybill database accept --all --lost an-hour").says(0, &waits);
    acme.run("waybill database show").says(0, &waits);
    acme.run("waybill doctor").says(4, &["rows_held", "after the backup"]);
    Ok(())
}
