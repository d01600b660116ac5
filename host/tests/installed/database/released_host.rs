//! A host of the latest release runs on while this program migrates its database, and then beside a new host.

use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::{Database, Installation, SftpPartner, repository};

use crate::rows::{add, ids, with_payments};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "make upgrade-check builds the released program"]
async fn it_delivers_each_row_once_through_the_migrations_and_beside_a_new_host() -> anyhow::Result<()> {
    let released = repository().join("target/released/waybill").display().to_string();
    let database = Database::empty("UTF8").await?;
    Installation::on(&database)?.ok(&format!("{released} migrate --admin-url $DB"));
    let acme = with_payments(SftpPartner::on(database, &[KEEPS]).await?, "once", "");
    let mut old_host = acme.start(&format!("exec {released} serve"))?;
    old_host.logs("the bundle is served").await?;
    let create = |program: &str, row: u32| {
        add(&acme, row);
        acme.ok(&format!("{program} job create --destination acme --key k{row}"));
    };
    create(&released, 3);
    acme.completes(1).await?;

    let upload = acme.hold_close(".part");
    create(&released, 4);
    upload.reached().await?;
    acme.run("waybill migrate --admin-url $DB").says(0, &["applied"]);
    upload.open();
    acme.completes(2).await?;
    create("waybill", 5);
    acme.completes(3).await?;

    let _new_host = acme.serve(&["acme"]).await?;
    for row in 6..12 {
        create(if row % 2 == 0 { &released } else { "waybill" }, row);
        acme.completes(row as usize - 2).await?;
    }
    assert!(acme.run(&format!("{released} status")).said.contains("All 9 files are delivered"));
    acme.ok(&format!("{released} job list; {released} job explain k11; {released} row find 11"));
    old_host.still_runs()?;
    assert!(
        old_host.log().lines().all(|line| !line.contains("ERROR") || line.contains("fsync = off")),
        "{}",
        old_host.log()
    );
    old_host.stop();
    create("waybill", 12);
    acme.completes(10).await?;
    let keys = (3..=12).map(|row| format!("k{row}"));
    assert!(keys.clone().all(|key| acme.publishes(&key) == 1));
    assert_eq!(keys.flat_map(|key| ids(&acme, &key)).collect::<Vec<_>>(), (1..=12).collect::<Vec<_>>());
    Ok(())
}
