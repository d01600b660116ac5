//! A file that is lost after its set or run was completed.

use waybill_tests::SftpPartner;
use waybill_tests::sftp_partner::DECIDED;

use super::{ids, pieces, sets};

fn delivery_state(acme: &SftpPartner, job: &str) -> serde_json::Value {
    acme.ok(&format!("waybill job explain {job} --json")).json()["delivery"]["state"].take()
}

/// Has a check of the whole set `a` find its first file gone.
async fn lose_first_file(acme: &SftpPartner) -> anyhow::Result<()> {
    assert!(acme.server.collect("/a-1.csv"));
    acme.run("waybill job look a").says(0, &["Checked 3 files", "a/1"]);
    acme.until("waybill status", "Disputed: acme, a.").await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_lost_file_of_a_set_is_sent_again_from_its_stored_copy() -> anyhow::Result<()> {
    let acme = sets::with_manifest("once", "keep_files = '1d'").await?;
    let _host = acme.host().await?;
    acme.delivered("a").await?;
    lose_first_file(&acme).await?;
    acme.run("waybill job explain a/1").says(0, &["It can then be sent again"]);
    acme.ok(&format!("waybill job settle a/1 --outcome not-delivered --anyway {DECIDED}"));
    assert_eq!([delivery_state(&acme, "a"), delivery_state(&acme, "a/2")], ["partial", "delivered"]);

    acme.becomes(&acme.retry("a", ""), "Completed").await?;
    assert_eq!((ids(&acme, "a-1"), acme.publishes("a-2")), (vec![1, 2], 1));
    assert_eq!(delivery_state(&acme, "a"), "delivered");
    acme.until("waybill status", "Nothing needs attention").await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_person_learns_before_settling_that_a_lost_file_of_a_set_is_not_stored() -> anyhow::Result<()> {
    let acme = sets::with_manifest("once", "keep_files = '1d'").await?;
    let _host = acme.host().await?;
    acme.delivered("a").await?;
    acme.until("waybill job remove-file a --reason erased && echo done", "done\n").await?;
    lose_first_file(&acme).await?;
    let settle = format!("waybill job settle a/1 --outcome not-delivered --anyway {DECIDED}");
    for command in ["waybill job explain a/1", &format!("{settle} --dry-run")] {
        acme.run(command).says(0, &["never rebuilt", "rows owed"]).omits(&["can then be"]);
    }
    acme.ok(&settle);
    acme.run("waybill job retry a/1 --reason lost").refuses(4, "NotReplaceable");

    acme.ok("waybill job give-up a/1 --rows owed --reason lost");
    acme.delivered("b").await?;
    assert_eq!((ids(&acme, "b-1"), acme.publishes("b-2")), (vec![1, 2], 0));
    assert_eq!(delivery_state(&acme, "a"), "partial");
    acme.until("waybill status", "Nothing needs attention").await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_check_of_a_run_finds_its_lost_piece() -> anyhow::Result<()> {
    let acme = pieces::warehouse().await?;
    let _host = acme.host().await?;
    acme.delivered("mon").await?;
    assert!(acme.server.collect("/order-2.csv"));
    acme.run("waybill job look mon").says(0, &["Checked 3 files", "mon-p2"]);
    acme.ok(&format!("waybill job settle mon-p2 --outcome not-delivered --anyway {DECIDED}"));
    assert_eq!(delivery_state(&acme, "mon"), "partial");
    Ok(())
}
