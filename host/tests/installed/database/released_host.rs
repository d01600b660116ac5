//! Upgrades from the real program of the latest release.

use waybill_tests::sftp_partner::KEEPS;
use waybill_tests::sftp_server::{Action, When};
use waybill_tests::{Database, Installation, Process, SftpPartner, extra_tool, repository, wait};

use super::recoveries::recover;
use crate::rows::{add, ids, with_payments};

fn released() -> String {
    extra_tool("target/released/waybill")
}

async fn start_released_host(acme: &SftpPartner) -> anyhow::Result<Process> {
    let host = acme.start(&format!("exec {} serve", released()))?;
    host.logs("the bundle is served").await.map(|()| host)
}

/// Adds a row to the source, and has the released program create a job.
fn create_with_row(acme: &SftpPartner, key: &str, row: u32) {
    add(acme, row);
    acme.ok(&format!("{} job create --destination acme --key {key}", released()));
}

/// An installation of the latest release, whose host has delivered the rows 1 to 3 as `first`.
async fn released_installation(shutdown_seconds: u32) -> anyhow::Result<(SftpPartner, Process)> {
    let database = Database::empty("UTF8").await?;
    Installation::on(&database)?.ok(&format!("{} migrate --admin-url $DB", released()));
    let acme = with_payments(SftpPartner::on(database, &[KEEPS]).await?, "once", "");
    acme.edit(
        "waybill.toml",
        "lease_seconds = 60",
        &format!("lease_seconds = 10, shutdown_seconds = {shutdown_seconds}"),
    );
    let host = start_released_host(&acme).await?;
    create_with_row(&acme, "first", 3);
    acme.completes(1).await?;
    Ok((acme, host))
}

/// Migrates while the partner delays its reply to `request`. The interrupted job must end in `state`.
async fn migrate_during(request: Action, replies_in_time: bool, state: &str) -> anyhow::Result<()> {
    // The old host begins to shut down at the first migration, and the others can take longer than ten seconds.
    let (acme, mut old_host) = Box::pin(released_installation(if replies_in_time { 50 } else { 10 })).await?;
    let reply = acme.server.hold(When::After, request);
    create_with_row(&acme, "interrupted", 4);
    reply.reached().await?;
    create_with_row(&acme, "queued", 5);

    acme.run("waybill migrate --admin-url $DB").says(0, &["applied"]);
    old_host.logs("this host is shutting down").await?;
    if replies_in_time {
        reply.open();
    }
    wait::until("the old host to exit", async || Ok(old_host.still_runs().err())).await?;
    reply.open();
    acme.run(&format!("{} serve", released())).says(1, &["too new for this program"]);

    let _new_host = acme.serve(&["acme"]).await?;
    acme.becomes("interrupted", state).await?;
    acme.becomes("queued", "Completed").await?;
    add(&acme, 6);
    acme.delivered("last").await?;
    let keys = ["first", "interrupted", "queued", "last"];
    assert_eq!(keys.map(|key| acme.publishes(key)), [1, usize::from(state == "Completed"), 1, 1]);
    let mut rows: Vec<_> = keys.iter().filter(|key| acme.publishes(key) > 0).flat_map(|key| ids(&acme, key)).collect();
    rows.sort_unstable();
    assert_eq!(rows, [1, 2, 3, 4, 5, 6]);
    wait::until("the last problem to close", async || {
        let status = acme.run("waybill status --json").json();
        Ok(status["attention"]["problems"].as_array().unwrap().is_empty().then_some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "make upgrade-check builds the released program"]
async fn an_old_host_that_runs_during_the_migration_finishes_its_upload_and_stops() -> anyhow::Result<()> {
    Box::pin(migrate_during(Action::Write, true, "Completed")).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "make upgrade-check builds the released program"]
async fn the_rows_of_an_upload_that_the_old_host_abandons_arrive_in_a_later_file() -> anyhow::Result<()> {
    Box::pin(migrate_during(Action::Write, false, "Failed/NotDelivered")).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "make upgrade-check builds the released program"]
async fn a_publish_that_the_old_host_abandons_is_settled_and_not_repeated() -> anyhow::Result<()> {
    Box::pin(migrate_during(Action::Link, false, "Completed")).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "make upgrade-check builds the released program"]
async fn the_journal_of_the_old_host_restores_the_file_and_rows_that_the_backup_lacks() -> anyhow::Result<()> {
    let (acme, old_host) = Box::pin(released_installation(10)).await?;
    old_host.stop();
    acme.ok("pg_dump --clean --exclude-schema source $DB >dump.sql");
    let old_host = start_released_host(&acme).await?;
    create_with_row(&acme, "forgotten", 4);
    acme.completes(2).await?;
    old_host.stop();
    assert!(acme.server.collect("/forgotten.csv"));

    acme.ok("psql -q -v ON_ERROR_STOP=1 $DB -f dump.sql; waybill migrate --admin-url $DB");
    acme.ok("waybill database restored --reason backup");
    let _new_host = acme.serve(&["acme"]).await?;
    recover(&acme).says(0, &["forgotten.csv"]);
    acme.becomes("forgotten", "Completed").await?;
    add(&acme, 5);
    acme.delivered("next").await?;
    assert_eq!((acme.publishes("forgotten"), ids(&acme, "next")), (1, vec![5]));
    Ok(())
}

#[tokio::test]
#[ignore = "make upgrade-check builds the released program"]
async fn the_released_bundles_deliver_only_their_new_rows_after_the_upgrade() -> anyhow::Result<()> {
    const BUNDLES: [&str; 6] = ["bills", "dues", "halves", "orders", "pay", "prices"];
    let database = Database::empty("UTF8").await?;
    let installation = Installation::on(&database)?;
    let add_rows = |id: u32| format!("psql $DB -c \"INSERT INTO source.dues VALUES ({id})\"");
    installation.ok(&format!(
        r#"{} migrate --admin-url $DB
        psql $DB -c "CREATE SCHEMA source; CREATE VIEW source.bills AS SELECT 1 AS id, 'B1' AS number, 1.5 AS amount,
            timestamptz '2020-01-01' AS at, 'open' AS state;
            CREATE TABLE source.dues (id int, amount numeric DEFAULT 1, name text DEFAULT 'Ann', at timestamptz DEFAULT now())"
        {}
        mkdir out; cp -r {}/tests/released/bundles-0.7.0 partners
        sed -i -E "s,/partner/out,$PWD/out,; s/^url = .*/url_env = 'DB'/; s/FROM (dues|bills)/FROM source.\1/" partners/*/destinations.toml"#,
        released(),
        add_rows(1),
        repository().display()
    ));
    let deliver = async |program: &str, round: &str| {
        let host = installation.start(&format!("exec {program} serve"))?;
        for bundle in BUNDLES {
            host.logs(&format!("the bundle is served bundle=\"{bundle}\"")).await?;
            let create = format!("{program} job create --destination {bundle} --key {round}-{bundle} --as me --wait");
            installation.run(&create).omits(&["Failed"]);
        }
        anyhow::Ok(host)
    };
    let versions = || installation.ok("psql $DB -Atc 'SELECT digest FROM destination_versions ORDER BY 1'").stdout;
    deliver(&released(), "old").await?.stop();
    let before = versions();

    installation.ok(&format!("waybill migrate --admin-url $DB; {}", add_rows(2)));
    installation.run("waybill config check").says(0, &["bills: Its ledger is now balanced daily"]);
    let _host = deliver("waybill", "new").await?;
    assert_eq!(versions(), before);
    assert_eq!(installation.read("out/dues-old-dues.csv")?, "id,amount,name\r\n1,1,Ann\r\n");
    assert_eq!(installation.read("out/dues-new-dues.csv")?, "id,amount,name\r\n2,1,Ann\r\n");
    assert_eq!(installation.read("out/pay-new-pay.csv")?, "id,amount\r\n");
    assert_eq!(installation.ok("waybill job list --status Queued --json").json(), serde_json::json!([]));
    Ok(())
}
