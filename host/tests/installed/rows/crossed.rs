//! Each row is still sent once after a restore, a dismissal or a new row key, and when hosts have different bundles.

use waybill_tests::sftp_partner::{ANSWERS, DECIDED, KEEPS};
use waybill_tests::sftp_server::{Action, Fault, Gate, When};

use super::{DESTINATIONS, add, ids, next_file, payments};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_job_that_is_rebuilt_after_a_restore_and_then_settled_as_delivered_loses_no_row() -> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "once", "").await?;
    let host = acme.host().await?;
    acme.delivered("a").await?;
    host.stop();
    let job = acme.create("b");
    acme.ok("pg_dump --clean --exclude-schema source $DB >dump.sql");
    add(&acme, 3);
    let host = acme.host().await?;
    acme.becomes(&job, "Completed").await?;
    host.stop();
    acme.ok("psql -q -v ON_ERROR_STOP=1 $DB -f dump.sql");
    add(&acme, 4);
    acme.ok("waybill database accept --all --lost an-hour; echo 3 >keys");
    acme.ok("waybill row skip acme --keys keys --reason received; waybill partner resume acme --rows-complete --reason compared");

    // The second build selects row 4, and finds its name taken by the file whose delivery was lost in the restore.
    let _host = acme.host().await?;
    acme.becomes(&job, "Failed/FinalNameOccupied").await?;
    acme.ok(&format!("waybill job settle b --outcome delivered --anyway {DECIDED}"));
    assert_eq!((ids(&acme, "b"), next_file(&acme, "c").await?), (vec![3], vec![4]));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn dismissing_a_disputed_file_that_the_partner_acknowledged_does_not_make_its_rows_owed_again()
-> anyhow::Result<()> {
    let acme = payments(&[KEEPS, ANSWERS], "once", "").await?;
    let _host = acme.host().await?;
    acme.delivered("a").await?;
    acme.ok(&format!("waybill job settle a --outcome not-delivered --anyway {DECIDED}"));
    acme.server.put("/a.csv.ack", "OK a")?;
    acme.until("waybill job look a; waybill job explain a", "Clear this up").await?;
    acme.until("waybill status", "Disputed").await?;
    acme.explain("a").omits(&["job create"]);
    acme.ok("waybill job give-up a --reason seen");
    assert_eq!(crate::kept_files::set_faults::delivery_state(&acme, "a"), "unknown", "a script would send it again");
    add(&acme, 3);
    assert_eq!(next_file(&acme, "b").await?, [3]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_file_built_before_the_row_key_was_set_is_not_replaced_by_one_with_other_rows() -> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "once", "").await?;
    acme.no_later_checks();
    acme.ok(&format!("cp {DESTINATIONS} keyed; sed -i '/^row_key/d; /^send/d' {DESTINATIONS}"));
    let host = acme.host().await?;
    acme.server.once(When::Before, Action::Link, Fault::CutThen(Gate::default()));
    let unknown = acme.create("a");
    acme.becomes(&unknown, "OutcomeUnknown").await?;
    host.stop();

    acme.ok(&format!("cp keyed {DESTINATIONS}"));
    let _host = acme.host().await?;
    acme.ok("waybill row skip acme --all --reason sent-before; waybill partner resume acme --rows-complete --reason skipped");
    add(&acme, 3);
    let replacement = acme.resend_anyway(&unknown, "--cannot-upload surely");
    acme.becomes(&replacement, "Failed/BuildFailed").await?;
    acme.explain(&replacement).says(0, &["had this row_key"]);
    assert_eq!((acme.server.read("/a.csv"), next_file(&acme, "b").await?), (None, vec![3]));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn hosts_whose_queries_have_different_columns_repeat_no_row() -> anyhow::Result<()> {
    let acme = payments(&[KEEPS], "changes", "").await?;
    acme.ok("cp -r partners other; sed -i 's/SELECT id, amount/SELECT id, amount, 1 AS extra/' other/acme/destinations.toml");
    let _host = acme.host().await?;
    let other = acme.start("WAYBILL_PARTNERS=other exec waybill serve")?;
    other.logs("differs from the active one").await?;
    assert_eq!(next_file(&acme, "a").await?, [1, 2]);
    for id in 3..7 {
        add(&acme, id);
        assert_eq!(next_file(&acme, &format!("k{id}")).await?, [id]);
    }
    Ok(())
}
